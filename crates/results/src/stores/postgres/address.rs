//! Reads a URL. Its parameters and the environment variables have libpq's names, because Python's drivers use libpq.

use std::collections::HashMap;
use std::time::Duration;

use celeriac_broker::BrokerUrl;
use tokio_postgres::Config;
use tokio_postgres::config::{ChannelBinding, SslMode, SslNegotiation};

use super::encryption::Encryption;
use super::hosts::Hosts;
use super::tables::{Layout, Name};

/// libpq's parameters, and the variables that apply where a URL lacks them.
const LIBPQ: [(&str, &str); 18] = [
    ("host", "PGHOST"),
    ("port", "PGPORT"),
    ("dbname", "PGDATABASE"),
    ("user", "PGUSER"),
    ("password", "PGPASSWORD"),
    ("options", "PGOPTIONS"),
    ("application_name", "PGAPPNAME"),
    ("connect_timeout", "PGCONNECT_TIMEOUT"),
    ("sslmode", "PGSSLMODE"),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("sslcert", "PGSSLCERT"),
    ("sslkey", "PGSSLKEY"),
    ("sslpassword", ""),
    ("channel_binding", "PGCHANNELBINDING"),
    ("gssencmode", "PGGSSENCMODE"),
    ("target_session_attrs", "PGTARGETSESSIONATTRS"),
    ("load_balance_hosts", "PGLOADBALANCEHOSTS"),
    ("client_encoding", ""),
];
const OWN: [&str; 3] = ["query_timeout", "pool_size", "cleanup"];
/// `database_table_names` and `database_table_schemas`.
const TABLES: [&str; 4] = ["task_table", "task_schema", "group_table", "group_schema"];

/// All that a URL says.
pub(super) struct Address {
    pub(super) hosts: Hosts,
    pub(super) login: Config,
    /// The role that `options` end with, and the login without it.
    pub(super) role: Option<(String, Config)>,
    pub(super) encryption: Encryption,
    pub(super) layout: Layout,
    pub(super) connect_timeout: Duration,
    pub(super) query_timeout: Duration,
    pub(super) pool_size: usize,
    /// Whether the store deletes expired results. They are the app's, which may keep them by not running
    /// `celery.backend_cleanup`.
    pub(super) cleanup: bool,
}

impl Address {
    /// `variable` reads the environment. The error says what is wrong with the URL.
    pub(super) fn read(url: &BrokerUrl, variable: &dyn Fn(&str) -> Option<String>) -> Result<Self, String> {
        let is_django = url.scheme.starts_with("django-db");
        let given = parameters(url, is_django, variable)?;
        let text = |name: &str| given.get(name).map(String::as_str);
        let number = |name: &str, default: u16| match text(name) {
            None => Ok(default),
            // In libpq this means no limit, but nothing may hang.
            Some("0") if name == "connect_timeout" => Ok(default),
            Some(digits) => (digits.parse().ok().filter(|number| *number > 0))
                .ok_or_else(|| format!("{name} must be a number from 1 to 65535, not {digits:?}")),
        };
        if text("gssencmode") == Some("require") {
            return Err("gssencmode=require is not supported; use sslmode=verify-full".to_owned());
        }
        let name = |schema, table, default| Name::new(text(schema), text(table).unwrap_or(default));
        let layout = if is_django {
            Layout::Django
        } else {
            let tasks = name("task_schema", "task_table", "celery_taskmeta");
            Layout::Celery { tasks, groups: name("group_schema", "group_table", "celery_tasksetmeta") }
        };
        Ok(Address {
            hosts: Hosts::read(&given)?,
            login: login(&given)?,
            role: role(&given),
            encryption: Encryption::read(&given, variable("HOME").as_deref())?,
            layout,
            connect_timeout: Duration::from_secs(number("connect_timeout", 10)?.into()),
            query_timeout: Duration::from_secs(number("query_timeout", 30)?.into()),
            pool_size: number("pool_size", 4)?.into(),
            cleanup: match text("cleanup") {
                None | Some("false") => false,
                Some("true") => true,
                Some(other) => return Err(format!("cleanup must be true or false, not {other:?}")),
            },
        })
    }
}

/// The parameters override the other parts of the URL, and these the environment.
fn parameters(
    url: &BrokerUrl,
    is_django: bool,
    variable: &dyn Fn(&str) -> Option<String>,
) -> Result<HashMap<String, String>, String> {
    let tables = TABLES.into_iter().filter(|_| !is_django);
    let known: Vec<_> = LIBPQ.iter().map(|(name, _)| *name).chain(OWN).chain(tables).collect();
    // The store's time limits find a dead connection.
    let is_needless = |name: &str| name.starts_with("keepalives") || name == "tcp_user_timeout";
    if let Some((name, _)) =
        url.query.iter().find(|(name, _)| !known.contains(&&**name) && !is_needless(name))
    {
        return Err(format!("it has the unknown parameter {name:?}; use {}", known.join(", ")));
    }
    let variables = LIBPQ.iter().filter(|(_, name)| !name.is_empty());
    let variables = variables.map(|(parameter, name)| (*parameter, variable(name)));
    let parts = [
        ("host", Some(url.host.clone())),
        ("port", url.port.map(|port| port.to_string())),
        ("dbname", Some(url.path.clone())),
        ("user", url.user.clone()),
        ("password", url.password.clone()),
    ];
    let all = variables.chain(parts).filter_map(|(name, value)| Some((name.to_owned(), value?)));
    // SQLAlchemy repeats the parameter for each host.
    let hosts: Vec<_> =
        url.query.iter().filter(|(name, _)| name == "host").map(|(_, host)| &**host).collect();
    let query = url.query.iter().cloned().chain([("host".to_owned(), hosts.join(","))]);
    Ok(all.chain(query).filter(|(_, value)| !value.is_empty()).collect())
}

/// `export-config` writes Django's `assume_role` in this way.
fn role(given: &HashMap<String, String>) -> Option<(String, Config)> {
    let (others, role) = given.get("options")?.rsplit_once("-c role=")?;
    let role = role.split(r"\\").map(|part| part.replace('\\', "")).collect::<Vec<_>>().join(r"\");
    let mut given = given.clone();
    given.insert("options".to_owned(), others.trim().to_owned());
    given.retain(|_, value| !value.is_empty());
    Some((role, login(&given).ok()?))
}

fn login(given: &HashMap<String, String>) -> Result<Config, String> {
    let mut login = Config::new();
    // The driver leaves all of TLS to `link.rs` then.
    login.ssl_mode(SslMode::Require).ssl_negotiation(SslNegotiation::Direct).application_name("celeriac");
    for (name, value) in given {
        match &**name {
            "user" => login.user(value),
            "password" => login.password(value),
            "dbname" => login.dbname(value),
            "options" => login.options(value),
            "application_name" => login.application_name(value),
            "channel_binding" => login.channel_binding(match &**value {
                "disable" => ChannelBinding::Disable,
                "prefer" => ChannelBinding::Prefer,
                "require" => ChannelBinding::Require,
                _ => {
                    return Err(format!("channel_binding must be disable, prefer or require, not {value:?}"));
                }
            }),
            _ => continue,
        };
    }
    Ok(login)
}

#[cfg(test)]
mod tests {
    use super::super::hosts::{Endpoint, with_hosts_as_parameter};
    use super::*;

    fn read(url: &str) -> Result<Address, String> {
        let variable = |name: &str| (name == "PGPASSWORD").then(|| "from the environment".to_owned());
        Address::read(&BrokerUrl::parse(&with_hosts_as_parameter(url)).unwrap(), &variable)
    }

    #[test]
    fn the_environment_fills_what_the_url_lacks() {
        let address =
            read("django-db+postgresql://shop@:6432/orders?host=/run/pg&keepalives_idle=5").unwrap();
        assert_eq!(address.hosts.endpoints, [Endpoint::Socket("/run/pg/.s.PGSQL.6432".into())]);
        assert_eq!((address.login.get_user(), address.login.get_dbname()), (Some("shop"), Some("orders")));
        assert_eq!(address.login.get_password(), Some(&b"from the environment"[..]));
        assert!(!address.cleanup);

        let address = read("db+postgresql+psycopg://shop:p%40ss@[::1]/orders").unwrap();
        assert_eq!(address.hosts.endpoints, [Endpoint::Tcp("::1".to_owned(), 5432)]);
        assert_eq!(address.login.get_password(), Some(&b"p@ss"[..]));
    }

    #[test]
    fn several_hosts_have_the_spellings_of_libpq_and_sqlalchemy() {
        let expected =
            [("a", 1), ("::1", 2), ("c", 5432)].map(|(host, port)| Endpoint::Tcp(host.into(), port));
        for rest in
            ["a:1,[::1]:2,c/shop", "/shop?host=a,::1,c&port=1,2,", "/shop?host=a:1&host=[::1]:2&host=c"]
        {
            assert_eq!(read(&format!("db+postgresql://u:p,w@{rest}")).unwrap().hosts.endpoints, expected);
        }
    }

    #[test]
    fn invalid_parameters_are_named() {
        for parameter in [
            "sslmod=require",
            "sslmode=yes",
            "sslmode=verify-ca",
            "sslrootcert=system&sslmode=require",
            "channel_binding=yes",
            "target_session_attrs=master",
            "pool_size=0",
            "cleanup=1",
            "port=1,2",
            "task_table=results",
        ] {
            let error = read(&format!("django-db+postgresql://localhost/shop?{parameter}")).err().unwrap();
            assert!(error.contains(parameter.split('=').next().unwrap()), "{parameter}: {error}");
        }
    }
}
