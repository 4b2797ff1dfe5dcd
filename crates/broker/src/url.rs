//! Broker URLs in Celery's format.

use std::fmt;

/// Replaces a password, as in kombu.
const MASK: &str = "**";

/// The parts of a broker URL. Its `Display` and `Debug` hide the password.
#[derive(Clone, PartialEq, Eq)]
pub struct BrokerUrl {
    /// The part before `://`, in lower case.
    pub scheme: String,
    /// The user, percent-decoded.
    pub user: Option<String>,
    /// The password, percent-decoded.
    pub password: Option<String>,
    /// The host name or address, without brackets. Empty if there is none.
    pub host: String,
    pub port: Option<u16>,
    /// The part after the slash behind the host, percent-decoded: a virtual host or a file. `sqlite:///a` gives
    /// `a`, `sqlite:////a` gives `/a`.
    pub path: String,
    /// The parameters after `?`, percent-decoded.
    pub query: Vec<(String, String)>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid broker URL {url}: {reason}")]
pub struct UrlError {
    /// The URL with its password hidden.
    pub url: String,
    pub reason: String,
}

impl BrokerUrl {
    /// Parses a URL.
    ///
    /// # Errors
    /// When there is no scheme, the port is not a number from 1 to 65535, or a percent escape is invalid.
    pub fn parse(url: &str) -> Result<Self, UrlError> {
        let fail = |reason: &str| UrlError { url: sanitize(url, MASK), reason: reason.to_owned() };
        // `sqlite:file.db` and `memory:` are valid without slashes.
        let (scheme, rest) = url.split_once(':').ok_or_else(|| fail("it has no scheme, such as amqp://"))?;
        if scheme.is_empty() || !scheme.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c)) {
            return Err(fail("its scheme is empty or has invalid characters"));
        }
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, path) = match rest.strip_prefix("//") {
            Some(rest) => rest.split_once('/').unwrap_or((rest, "")),
            None => ("", rest),
        };
        let (credentials, address) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (user, password) = match credentials.split_once(':') {
            Some((user, password)) => (Some(user), Some(password)),
            None => (Some(credentials).filter(|user| !user.is_empty()), None),
        };
        let (host, port) = match address.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            Some((host, rest)) => (host, rest.strip_prefix(':').unwrap_or_default()),
            None => address.split_once(':').unwrap_or((address, "")),
        };
        let port = match port {
            "" => None,
            digits => {
                let port = digits.parse().ok().filter(|port| *port > 0);
                Some(port.ok_or_else(|| fail("its port must be a number from 1 to 65535"))?)
            }
        };
        let decode = |text: &str| {
            percent_decode(text)
                .ok_or_else(|| fail("it has an invalid percent escape; write a literal % as %25"))
        };
        Ok(BrokerUrl {
            scheme: scheme.to_ascii_lowercase(),
            user: user.map(decode).transpose()?,
            password: password.map(decode).transpose()?,
            host: decode(host)?,
            port,
            path: decode(path)?,
            query: query
                .split('&')
                .filter(|pair| !pair.is_empty())
                .map(|pair| {
                    let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
                    Ok((decode(key)?, decode(value)?))
                })
                .collect::<Result<_, UrlError>>()?,
        })
    }

    /// The value of a parameter after `?`.
    pub fn parameter(&self, name: &str) -> Option<&str> {
        self.query.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }
}

impl fmt::Display for BrokerUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://", self.scheme)?;
        if let Some(user) = &self.user {
            write!(f, "{user}:{MASK}@")?;
        }
        if self.host.contains(':') { write!(f, "[{}]", self.host) } else { write!(f, "{}", self.host) }?;
        if let Some(port) = self.port {
            write!(f, ":{port}")?;
        }
        write!(f, "/{}", self.path)
    }
}

impl fmt::Debug for BrokerUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BrokerUrl({self})")
    }
}

/// Hides the passwords in one URL, or in several with semicolons, commas or spaces between them: each one becomes
/// `mask`, before the host or in the parameters. Text that is not a URL is returned unchanged.
pub fn sanitize(urls: &str, mask: &str) -> String {
    // The current URL begins at `start`, and the current piece at `at`. A piece with a scheme begins the next URL.
    let (mut shown, mut start, mut at) = (String::new(), 0, 0);
    for piece in urls.split([';', ',', ' ', '\n']) {
        // If an @ precedes the scheme, the separator was inside a password, and no new URL begins.
        if at > 0 && piece.split_once("://").is_some_and(|(scheme, _)| !scheme.contains('@')) {
            shown += &sanitize_one(&urls[start..at - 1], mask);
            start = at - 1;
        }
        at += piece.len() + 1;
    }
    shown + &sanitize_one(&urls[start..], mask)
}

/// The URLs of a list with semicolons between them.
pub fn split(urls: &str) -> Vec<String> {
    let mut list: Vec<String> = Vec::new();
    for piece in urls.split(';') {
        match list.last_mut() {
            // An unescaped semicolon, perhaps in a password.
            Some(url) if !piece.contains("://") => {
                url.push(';');
                url.push_str(piece);
            }
            _ => list.push(piece.to_owned()),
        }
    }
    list
}

/// Masks the password and the secret parameters of one URL, which may be invalid.
fn sanitize_one(url: &str, mask: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://") else { return url.to_owned() };
    let authority = rest.split(['/', '?', '#']).next().unwrap_or(rest);
    // Whether the text is a host with an optional port, rather than a user with the start of a password.
    let is_address = |text: &str| {
        text.rsplit_once(':').is_none_or(|(host, port)| {
            host.starts_with('[') || !host.is_empty() && port.parse::<u16>().is_ok()
        })
    };
    let credentials = match authority.rfind('@') {
        // The text after the colon is not a port, so it is a password with an unescaped slash.
        None if !is_address(authority) => rest.rfind('@'),
        at => at,
    };
    let (credentials, rest) = credentials.map_or(("", rest), |at| rest.split_at(at));
    let credentials = match credentials.split_once(':') {
        Some((user, _)) => format!("{user}:{mask}"),
        None => credentials.to_owned(),
    };
    let Some((address, query)) = rest.split_once('?') else {
        return format!("{scheme}://{credentials}{rest}");
    };
    let pairs = query.split('&').map(|pair| match pair.split_once('=') {
        Some((name, _)) if is_secret(name) => format!("{name}={mask}"),
        _ => pair.to_owned(),
    });
    format!("{scheme}://{credentials}{address}?{}", pairs.collect::<Vec<_>>().join("&"))
}

/// Whether the value of a parameter is secret. An ODBC connection string and a proxy's URL can contain passwords.
fn is_secret(name: &str) -> bool {
    let name = percent_decode(name).unwrap_or_else(|| name.to_owned()).to_ascii_lowercase();
    name.ends_with("key")
        || ["odbc_connect", "pass", "prox", "pwd", "secret", "token"].iter().any(|word| name.contains(word))
}

/// `None` if a `%` lacks its two digits, or the result is not UTF-8.
fn percent_decode(text: &str) -> Option<String> {
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    let decoded = percent_encoding::percent_decode_str(text).decode_utf8().ok()?;
    text.split('%').skip(1).all(is_escape).then(|| decoded.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_of_an_amqp_url() {
        let url = BrokerUrl::parse("amqp://us%40er:p%2Fw@[::1]:5673/my%2Fhost?heartbeat=10").unwrap();
        assert_eq!(url.user.as_deref(), Some("us@er"));
        assert_eq!(url.password.as_deref(), Some("p/w"));
        assert_eq!((url.host.as_str(), url.port, url.path.as_str()), ("::1", Some(5673), "my/host"));
        assert_eq!(url.parameter("heartbeat"), Some("10"));
    }

    #[test]
    fn the_number_of_slashes_distinguishes_relative_from_absolute_files() {
        for (url, path) in [
            ("sqlite:jobs.db", "jobs.db"),
            ("sqlite:///jobs.db", "jobs.db"),
            ("sqlite:////var/jobs.db", "/var/jobs.db"),
            ("memory:", ""),
            ("amqp://host", ""),
            ("amqp://host//", "/"),
        ] {
            assert_eq!(BrokerUrl::parse(url).unwrap().path, path, "{url}");
        }
    }

    #[test]
    fn invalid_urls_are_reported_without_the_password() {
        for url in [
            "localhost",
            "amqp://u:secret@host:99999/",
            "amqp://u:secret@host:x",
            "amqp://u:secret%4@h",
            "amqp://u:secret/secret@h",
        ] {
            let error = BrokerUrl::parse(url).unwrap_err().to_string();
            assert!(!error.contains("secret"), "{error}");
        }
        let shown = format!("{:?}", BrokerUrl::parse("amqp://u:secret@h/").unwrap());
        assert!(!shown.contains("secret"), "{shown}");
    }

    #[test]
    fn passwords_are_hidden_wherever_they_are() {
        for (url, shown) in [
            ("amqp://me:p@host:5672/v", "amqp://me:--@host:5672/v"),
            ("amqp://me:p:p@p@host//", "amqp://me:--@host//"),
            ("amqp://a:p@h;amqps://b:p@i//", "amqp://a:--@h;amqps://b:--@i//"),
            ("a://a:p@h,b://b:p@i --to c://:p@j?pwd=p", "a://a:--@h,b://b:--@i --to c://:--@j?pwd=--"),
            ("a://h?password=p;b://:p, p@i", "a://h?password=--;b://:--@i"),
            ("redis://:123/p@h/0?odbc_connect=PWD%3Dp", "redis://:--@h/0?odbc_connect=--"),
            ("amqp://a:p;p@h", "amqp://a:--@h"),
            ("amqp://a:p/p?p#p@h:1/v", "amqp://a:--@h:1/v"),
            ("redis://:p@h/9", "redis://:--@h/9"),
            ("redis://h:6379?password=p&db=1&x", "redis://h:6379?password=--&db=1&x"),
            ("redis://h/?Auth_Tok%65n=p", "redis://h/?Auth_Tok%65n=--"),
            ("amqp://guest@[::1]:5672/a@b", "amqp://guest@[::1]:5672/a@b"),
            ("amqp://[::1]/a@b", "amqp://[::1]/a@b"),
            ("sqlite:///a:b@c.db", "sqlite:///a:b@c.db"),
            ("rpc://", "rpc://"),
            ("a:b@c;d", "a:b@c;d"),
        ] {
            assert_eq!(sanitize(url, "--"), shown);
        }
    }
}
