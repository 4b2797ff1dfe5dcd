//! Reads a URL. Its parameters and the environment variables have libpq's names, because Python's drivers use libpq.

use std::collections::HashMap;
use std::path::PathBuf;
use std::time::Duration;

use celeriac_broker::BrokerUrl;
use tokio_postgres::Config;
use tokio_postgres::config::SslMode;

use super::encryption::Encryption;
use super::tables::{Layout, Name};

/// libpq's parameters, and the variables that apply where a URL lacks them.
const LIBPQ: [(&str, &str); 16] = [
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
    ("client_encoding", ""),
];
const OWN: [&str; 3] = ["query_timeout", "pool_size", "cleanup"];
/// `database_table_names` and `database_table_schemas`.
const TABLES: [&str; 4] = ["task_table", "task_schema", "group_table", "group_schema"];
/// Where Debian's and Red Hat's libpq look for the socket.
const DEFAULT_HOST: &str = "/var/run/postgresql";

/// Where the server listens.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Endpoint {
    Tcp(String, u16),
    Socket(PathBuf),
}

/// All that a URL says.
pub(super) struct Address {
    pub(super) endpoint: Endpoint,
    pub(super) login: Config,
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
        if let Some(name) =
            ["channel_binding", "gssencmode"].iter().find(|name| text(name) == Some("require"))
        {
            return Err(format!("{name}=require is not supported; use sslmode=verify-full"));
        }
        let (host, port) = (text("host").unwrap_or(DEFAULT_HOST), number("port", 5432)?);
        if host.contains(',') {
            return Err("it must name a single host".to_owned());
        }
        let endpoint = if host.starts_with('/') {
            Endpoint::Socket(PathBuf::from(host).join(format!(".s.PGSQL.{port}")))
        } else {
            Endpoint::Tcp(host.to_owned(), port)
        };
        let name = |schema, table, default| Name::new(text(schema), text(table).unwrap_or(default));
        let layout = if is_django {
            Layout::Django
        } else {
            let tasks = name("task_schema", "task_table", "celery_taskmeta");
            Layout::Celery { tasks, groups: name("group_schema", "group_table", "celery_tasksetmeta") }
        };
        Ok(Address {
            endpoint,
            login: login(&given),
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
    Ok(all.chain(url.query.iter().cloned()).filter(|(_, value)| !value.is_empty()).collect())
}

fn login(given: &HashMap<String, String>) -> Config {
    let mut login = Config::new();
    // The driver gets a stream that is encrypted already.
    login.ssl_mode(SslMode::Disable).application_name("celeriac");
    for (name, value) in given {
        match &**name {
            "user" => login.user(value),
            "password" => login.password(value),
            "dbname" => login.dbname(value),
            "options" => login.options(value),
            "application_name" => login.application_name(value),
            _ => continue,
        };
    }
    login
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(url: &str) -> Result<Address, String> {
        let variable = |name: &str| (name == "PGPASSWORD").then(|| "from the environment".to_owned());
        Address::read(&BrokerUrl::parse(url).unwrap(), &variable)
    }

    #[test]
    fn the_environment_fills_what_the_url_lacks() {
        let address =
            read("django-db+postgresql://shop@:6432/orders?host=/run/pg&keepalives_idle=5").unwrap();
        assert_eq!(address.endpoint, Endpoint::Socket("/run/pg/.s.PGSQL.6432".into()));
        assert_eq!((address.login.get_user(), address.login.get_dbname()), (Some("shop"), Some("orders")));
        assert_eq!(address.login.get_password(), Some(&b"from the environment"[..]));
        assert!(!address.cleanup);

        let address = read("db+postgresql+psycopg://shop:p%40ss@[::1]/orders").unwrap();
        assert_eq!(address.endpoint, Endpoint::Tcp("::1".to_owned(), 5432));
        assert_eq!(address.login.get_password(), Some(&b"p@ss"[..]));
    }

    #[test]
    fn invalid_parameters_are_named() {
        for parameter in [
            "sslmod=require",
            "sslmode=yes",
            "sslmode=verify-ca",
            "sslrootcert=system&sslmode=require",
            "channel_binding=require",
            "pool_size=0",
            "cleanup=1",
            "host=a,b",
            "task_table=results",
        ] {
            let error = read(&format!("django-db+postgresql://localhost/shop?{parameter}")).err().unwrap();
            assert!(error.contains(parameter.split('=').next().unwrap()), "{parameter}: {error}");
        }
    }
}
