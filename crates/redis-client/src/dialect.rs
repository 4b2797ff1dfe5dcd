//! kombu and Celery read the same Redis URL slightly differently.

use celeriac_broker::url::UrlError;
use redis::RedisConnectionInfo;

use crate::urls::{Kind, Urls};

/// Whose rules apply to a URL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// A broker's (`kombu/transport/redis.py`, `Channel._connparams`): user and password of the URL take precedence
    /// over its parameters, and a sentinel's default port is 26379.
    Kombu,
    /// A result store's (`celery/backends/redis.py`, `_params_from_url`): parameters take precedence, and a
    /// sentinel's default port is 6379 like any other.
    Celery,
}

impl Dialect {
    /// The host of a URL that names none.
    pub(crate) fn host(self) -> &'static str {
        match self {
            Dialect::Kombu => "127.0.0.1",
            Dialect::Celery => "localhost",
        }
    }

    /// The port of a URL that names none.
    pub(crate) fn port(self, kind: Kind) -> u16 {
        match (self, kind) {
            (Dialect::Kombu, Kind::Sentinel) => 26379,
            _ => 6379,
        }
    }

    pub(crate) fn database(self, urls: &Urls) -> Result<i64, UrlError> {
        let (first, second) = match self {
            Dialect::Kombu => ("virtual_host", "db"),
            Dialect::Celery => ("db", "virtual_host"),
        };
        let path = if urls.kind == Kind::Socket { "" } else { urls.first.path.as_str() };
        match urls.parameter(first).or(urls.parameter(second)).unwrap_or(path).trim_matches('/') {
            "" => Ok(0),
            digits => {
                let number = digits.parse().ok().filter(|database: &i64| *database >= 0);
                number.ok_or_else(|| urls.error(format!("the database must be a number, not {digits:?}")))
            }
        }
    }

    pub(crate) fn credentials(self, urls: &Urls) -> RedisConnectionInfo {
        let choose = |part: &Option<String>, name| {
            let part = part.clone().filter(|part| !part.is_empty());
            let parameter = urls.parameter(name).map(str::to_owned);
            match self {
                Dialect::Kombu => part.or(parameter),
                Dialect::Celery => parameter.or(part),
            }
        };
        let mut settings = RedisConnectionInfo::default();
        if let Some(user) = choose(&urls.first.user, "username") {
            settings = settings.set_username(user);
        }
        if let Some(password) = choose(&urls.first.password, "password") {
            settings = settings.set_password(password);
        }
        settings
    }
}
