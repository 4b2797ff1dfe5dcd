//! Reads a PostgreSQL URL into all that connecting needs. Its parameters and environment variables have libpq's names.

use std::collections::HashMap;
use std::time::Duration;

use celeriac_broker::BrokerUrl;
use celeriac_broker::dial::TcpOptions;
use tokio_postgres::Config;
use tokio_postgres::config::{ChannelBinding, SslMode, SslNegotiation};

use crate::encryption::Encryption;
use crate::hosts::Hosts;
use crate::methods::Methods;
use crate::parameters::{self, Environment};
use crate::schema::Schema;

pub struct Address {
    pub(crate) hosts: Hosts,
    pub(crate) login: Config,
    /// The file that is asked for a password if `login` has none.
    pub(crate) password_file: Option<String>,
    /// The user name that is looked up in that file.
    pub(crate) user: String,
    /// The methods of authentication that `require_auth` allows.
    pub(crate) methods: Methods,
    pub(crate) encryption: Encryption,
    /// All parameters, from the URL, the service file and the environment.
    given: HashMap<String, String>,
    /// The time for each step of connecting.
    pub connect_timeout: Duration,
    pub(crate) tcp: TcpOptions,
    /// libpq's settings that have no effect, each with the reason.
    pub ignored: Vec<String>,
}

impl Address {
    /// Reads a URL and the environment. `further` names the parameters that the caller allows beside libpq's.
    pub fn read(url: &BrokerUrl, further: &[&str]) -> Result<Self, String> {
        Self::read_with(url, further, &|name| std::env::var(name).ok())
    }

    fn read_with(url: &BrokerUrl, further: &[&str], variable: Environment<'_>) -> Result<Self, String> {
        let (home, mut ignored) = (variable("HOME"), Vec::new());
        let given = parameters::gather(url, further, variable, &mut ignored)?;
        let text = |name: &str| given.get(name).map(String::as_str);
        if text("gssencmode") == Some("require") {
            return Err("gssencmode=require is not supported; use sslmode=verify-full".to_owned());
        }
        // In libpq, 0 means no limit, but nothing may hang.
        let connect_timeout =
            number("connect_timeout", text("connect_timeout").filter(|text| *text != "0"), 10)?;
        let mut tcp = TcpOptions::default();
        // No `TCP_USER_TIMEOUT` applies unless the caller asks for it by `watch_host`.
        tcp.user_timeout = Duration::ZERO;
        Ok(Address {
            hosts: Hosts::read(&given)?,
            login: login(&given)?,
            password_file: (given.get("passfile").cloned())
                .or_else(|| Some(format!("{}/.pgpass", home.as_ref()?)))
                .filter(|_| text("password").is_none()),
            user: given.get("user").cloned().or_else(|| whoami::username().ok()).unwrap_or_default(),
            methods: text("require_auth").map(Methods::read).transpose()?.unwrap_or_default(),
            encryption: Encryption::read(&given, home.as_deref(), &mut ignored)?,
            connect_timeout: Duration::from_secs(connect_timeout.into()),
            tcp,
            ignored,
            given,
        })
    }

    /// Sets TCP's keepalives and user timeout from libpq's parameters, so that a dead host is detected. A caller whose
    /// statements have time limits does not need that.
    pub fn watch_host(&mut self) -> Result<(), String> {
        // libpq's name of each parameter, and its name in `TcpOptions`.
        let names = [
            ("keepalives_idle", "tcp_keepidle"),
            ("keepalives_interval", "tcp_keepintvl"),
            ("keepalives_count", "tcp_keepcnt"),
            ("tcp_user_timeout", "tcp_user_timeout"),
        ];
        let is_known = |name: &str| name == "keepalives" || names.iter().any(|(known, _)| *known == name);
        if let Some(name) = self.given.keys().find(|name| name.starts_with("keepalives") && !is_known(name)) {
            return Err(format!("it has the unknown parameter {name:?}"));
        }
        self.tcp = TcpOptions::default();
        self.tcp.keepalive = self.text("keepalives") != Some("0");
        for (name, option) in names {
            // In libpq, 0 stands for the default.
            if let Some(value) = self.text(name).filter(|value| *value != "0") {
                let read = self.tcp.clone().read(&[(option.to_owned(), value.to_owned())]);
                self.tcp = read.map_err(|reason| reason.replace(option, name))?;
            }
        }
        Ok(())
    }

    /// Its servers, as errors name them.
    pub fn servers(&self) -> Vec<String> {
        self.hosts.endpoints.iter().map(ToString::to_string).collect()
    }

    /// Is equal for two addresses if they name the same schema of one database, whatever their roles and options are.
    pub fn database(&self, schema: &Schema) -> String {
        let name = self.text("dbname").unwrap_or(&self.user);
        format!("{:?} {name:?} {}", self.servers(), schema.name())
    }

    pub fn text(&self, name: &str) -> Option<&str> {
        self.given.get(name).map(String::as_str)
    }

    pub fn number(&self, name: &str, default: u16) -> Result<u16, String> {
        number(name, self.text(name), default)
    }
}

fn number(name: &str, text: Option<&str>, default: u16) -> Result<u16, String> {
    let Some(digits) = text else { return Ok(default) };
    (digits.parse().ok().filter(|number| *number > 0))
        .ok_or_else(|| format!("{name} must be a number from 1 to 65535, not {digits:?}"))
}

fn login(given: &HashMap<String, String>) -> Result<Config, String> {
    let mut login = Config::new();
    // With these settings the driver negotiates nothing itself, and passes the socket straight to `stream.rs`. Whether
    // TLS is really used depends on `Encryption`.
    login.ssl_mode(SslMode::Require).ssl_negotiation(SslNegotiation::Direct);
    login.application_name(given.get("fallback_application_name").map_or("celeriac", String::as_str));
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
    use super::*;
    use crate::encryption::Attempt;
    use crate::hosts::Endpoint;
    use crate::url::parse_url;

    fn read(url: &str) -> Result<Address, String> {
        let variable = |name: &str| (name == "PGPASSWORD").then(|| "from the environment".to_owned());
        Address::read_with(&parse_url(url).unwrap(), &[], &variable)
    }

    fn read_with(url: &str, variables: &[(&str, &str)]) -> Address {
        let variable = |name: &str| variables.iter().find(|one| one.0 == name).map(|one| one.1.to_owned());
        Address::read_with(&BrokerUrl::parse(url).unwrap(), &[], &variable).unwrap()
    }

    #[test]
    fn the_environment_fills_what_the_url_lacks() {
        let address =
            read("django-db+postgresql://shop@:6432/orders?host=/run/pg&keepalives_idle=5").unwrap();
        assert_eq!(address.hosts.endpoints, [Endpoint::Socket("/run/pg/.s.PGSQL.6432".into())]);
        assert_eq!((address.login.get_user(), address.login.get_dbname()), (Some("shop"), Some("orders")));
        assert_eq!(address.login.get_password(), Some(&b"from the environment"[..]));

        let address = read("db+postgresql+psycopg://shop:p%40ss@[::1]/orders").unwrap();
        assert_eq!(address.hosts.endpoints, [Endpoint::Tcp("::1".to_owned(), 5432)]);
        assert_eq!(address.login.get_password(), Some(&b"p@ss"[..]));
    }

    #[test]
    fn a_service_comes_between_the_url_and_the_environment() {
        let path = std::env::temp_dir().join(uuid::Uuid::new_v4().to_string());
        let text =
            "[other]\nport=1\n[shop]\n#port=2\nport=3\nport=4\nuser=ann\ngsslib=sspi\n[last]\ndbname=last";
        std::fs::write(&path, text).unwrap();
        let file = path.to_str().unwrap();
        let variables =
            [("PGSERVICEFILE", file), ("PGSERVICE", "shop"), ("PGPORT", "5"), ("PGDATABASE", "orders")];
        let address = read_with("db+postgresql://bob@server", &variables);
        std::fs::remove_file(&path).unwrap();
        assert_eq!(address.hosts.endpoints, [Endpoint::Tcp("server".to_owned(), 3)]);
        assert_eq!((address.login.get_user(), address.login.get_dbname()), (Some("bob"), Some("orders")));
        assert_eq!(address.ignored, ["gsslib of the service \"shop\", which it does not support"]);
    }

    #[test]
    fn a_variable_applies_or_is_named() {
        let with = |name, value| read_with("db+postgresql://server/shop", &[(name, value)]);
        assert_eq!(with("PGREQUIRESSL", "1").encryption.first, Attempt::Required);
        assert_eq!(with("PGHOSTADDR", "::1").hosts.endpoints, [Endpoint::Tcp("::1".to_owned(), 5432)]);
        assert!(with("PGSSLNEGOTIATION", "postgres").ignored.is_empty());
        for (name, value, named) in [
            ("PGREQUIREPEER", "postgres", "PGREQUIREPEER"),
            ("PGSERVICE", "missing", "missing"),
            ("PGSSLNEGOTIATION", "direct", "sslnegotiation"),
            ("PGSSLCRL", "/", "sslcrl"),
        ] {
            assert!(with(name, value).ignored.concat().contains(named), "{name}");
        }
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
            "port=1,2",
            "require_auth=md5,!none",
            "require_auth=!md5,none",
            "hostaddr=localhost",
            "hostaddr=127.0.0.1,::1",
            "service=missing",
            "sslnegotiation=yes",
            "ssl_min_protocol_version=3",
            "requirepeer=postgres",
        ] {
            let error = read(&format!("django-db+postgresql://localhost/shop?{parameter}")).err().unwrap();
            assert!(error.contains(parameter.split('=').next().unwrap()), "{parameter}: {error}");
        }
    }
}
