//! The URLs in the file of `celeriac export-config`. In them, `${NAME}` stands for a secret in an environment variable.

use celeriac_broker::url::{BrokerUrl, sanitize, split};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use crate::{connect, environment};

/// Marks the secrets of a URL. No URL contains it.
const MARK: &str = "\0";

/// The names and values of the variables that stand for secrets. It has no `Debug`, which would print the secrets.
#[derive(Default)]
pub struct Secrets(Vec<(String, String)>);

impl Secrets {
    /// Replaces the secrets in a list of URLs by variables: `PREFIX_PASSWORD`, and `PREFIX_NAME` for a parameter.
    pub fn hide(&mut self, urls: &str, prefix: &str) -> String {
        split(urls).iter().map(|url| self.hide_in_one(url, prefix)).collect::<Vec<_>>().join(";")
    }

    /// The names of the variables.
    pub fn variables(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(name, _)| name.as_str())
    }

    fn hide_in_one(&mut self, url: &str, prefix: &str) -> String {
        let (parsed, marked) = (BrokerUrl::parse(url).ok(), sanitize(url, MARK));
        // The pieces are the text between the secrets. The text before a secret says which parameter it is.
        let mut pieces = marked.split(MARK);
        let mut hidden = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            let parameter = hidden.strip_suffix('=').and_then(|before| before.rsplit(['?', '&']).next());
            let value = parsed
                .as_ref()
                .and_then(|url| parameter.map_or(url.password.as_deref(), |name| url.parameter(name)));
            let name = parameter.unwrap_or("password");
            let text = match value {
                Some(value) if is_public(name, value) => {
                    utf8_percent_encode(value, NON_ALPHANUMERIC).to_string()
                }
                _ => format!("${{{}}}", self.variable(prefix, name, value.unwrap_or_default())),
            };
            hidden = hidden + &text + piece;
        }
        hidden
    }

    /// Returns the name of the variable for a secret. A name that has another value already gets `_2`, `_3` and so on.
    fn variable(&mut self, prefix: &str, name: &str, value: &str) -> String {
        let base = format!("{prefix}_{name}")
            .replace(|letter: char| !letter.is_ascii_alphanumeric(), "_")
            .to_uppercase();
        let (mut name, mut number) = (base.clone(), 1);
        while let Some((_, known)) = self.0.iter().find(|(known, _)| *known == name) {
            if known == value {
                return name;
            }
            number += 1;
            name = format!("{base}_{number}");
        }
        self.0.push((name.clone(), value.to_owned()));
        name
    }
}

/// Whether a value may stay in the file: it is empty, it is RabbitMQ's default password, or `sanitize` has only marked
/// it because the parameter's name has a word such as `key` or `token`.
fn is_public(name: &str, value: &str) -> bool {
    let is_harmless =
        name.starts_with("unacked_") || matches!(name, "sslkey" | "sts_token_timeout" | "no_grpc_proxy");
    is_harmless || value.is_empty() || (name, value) == ("password", "guest")
}

/// Replaces each `${NAME}` by the value of that variable.
pub(super) fn fill(url: &str) -> Result<String, String> {
    // A program builds its app before the command line prints its help. A missing variable must not prevent that.
    let last_word = std::env::args_os().last().unwrap_or_default();
    let only_prints = ["--help", "-h", "--version"].iter().any(|flag| last_word == *flag);
    fill_from(url, |name| environment::verbatim(name).or_else(|| only_prints.then(|| name.to_owned())))
}

fn fill_from(url: &str, variable: impl Fn(&str) -> Option<String>) -> Result<String, String> {
    let (mut filled, mut rest) = (String::new(), url);
    while let Some((before, placeholder)) = rest.split_once("${")
        && let Some((name, after)) = placeholder.split_once('}')
    {
        let value = variable(name).ok_or_else(|| {
            format!("the variable {name} is not set; the exported settings contain no passwords")
        })?;
        filled = filled + before + &utf8_percent_encode(&value, NON_ALPHANUMERIC).to_string();
        rest = after;
    }
    Ok(filled + rest)
}

/// Each scheme without TLS, and how the same URL begins with it.
const TLS_SCHEMES: [(&str, &str); 5] = [
    ("amqp", "amqps:"),
    ("pyamqp", "amqps:"),
    ("redis", "rediss:"),
    ("rediscluster", "redisscluster:"),
    ("redis+cluster", "redisscluster:"),
];

/// Applies `options`, a URL with the Python app's transport options, to a list of URLs. Each gets the parameters that
/// it lacks, and the TLS scheme if `options` has that. A URL of another kind of broker stays as it is.
pub(super) fn with_options(urls: &str, options: &str) -> String {
    let kind = |url: &str| connect::description(url).map(|broker| broker.title);
    let (address, query) = options.split_once('?').unwrap_or((options, ""));
    let complete = |mut url: String| {
        if kind(address).is_none() || kind(&url) != kind(address) {
            return url;
        }
        let (scheme, rest) = url.split_once(':').unwrap_or_default();
        let has_tls = TLS_SCHEMES.iter().any(|(_, secure)| address.starts_with(secure));
        if let Some((_, secure)) =
            TLS_SCHEMES.iter().find(|(plain, _)| has_tls && scheme.eq_ignore_ascii_case(plain))
        {
            url = format!("{secure}{rest}");
        }
        let lacks = |option: &&str| {
            let name = option.split('=').next().unwrap_or_default();
            !name.is_empty() && !['?', '&'].iter().any(|mark| url.contains(&format!("{mark}{name}=")))
        };
        let lacking = query.split('&').filter(lacks).collect::<Vec<_>>().join("&");
        match (lacking.is_empty(), url.contains('?')) {
            (true, _) => url,
            (false, true) => format!("{url}&{lacking}"),
            (false, false) => format!("{url}?{lacking}"),
        }
    };
    split(urls).into_iter().map(complete).collect::<Vec<_>>().join(";")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_leave_and_come_back() {
        let urls = "redis://:p%40%3Bw@a/0?ssl_password=k&db=1;redis://:other@b/0;redis://u:p%40%3Bw@c";
        let mut secrets = Secrets::default();
        let hidden = secrets.hide(urls, "X");
        assert_eq!(
            hidden,
            "redis://:${X_PASSWORD}@a/0?ssl_password=${X_SSL_PASSWORD}&db=1;redis://:${X_PASSWORD_2}@b/0;redis://u:${X_PASSWORD}@c"
        );
        let variable =
            |name: &str| secrets.0.iter().find(|(known, _)| known == name).map(|(_, value)| value.clone());
        assert_eq!(fill_from(&hidden, variable).unwrap(), urls);
        assert!(fill_from(&hidden, |_| None).unwrap_err().contains("X_PASSWORD is not set"));
        assert_eq!(secrets.hide("amqp://guest:guest@h//", "Y"), "amqp://guest:guest@h//");
    }

    #[test]
    #[cfg(all(feature = "redis", feature = "amqp"))]
    fn another_address_keeps_the_transport_options() {
        let exported = "redis://?global_keyprefix=a&visibility_timeout=9";
        assert_eq!(
            with_options("redis://x/1;redis://y/1?visibility_timeout=1", exported),
            "redis://x/1?global_keyprefix=a&visibility_timeout=9;redis://y/1?visibility_timeout=1&global_keyprefix=a"
        );
        assert_eq!(with_options("amqp://x//", exported), "amqp://x//");
        assert_eq!(with_options("amqp://x//", "amqps://"), "amqps://x//");
    }
}
