//! The URLs in the file. `${NAME}` stands for a secret that a variable of the environment has.

use celeriac_broker::url::{BrokerUrl, sanitize, split};

use crate::{connect, environment};

/// Marks the secrets of a URL. No URL contains it.
const MARK: &str = "\0";

/// The variables that stand for the secrets of some URLs, with their values. It does not implement `Debug`.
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
        let mut pieces = marked.split(MARK);
        let mut hidden = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            let parameter = hidden.strip_suffix('=').and_then(|before| before.rsplit(['?', '&']).next());
            let value = parsed
                .as_ref()
                .and_then(|url| parameter.map_or(url.password.as_deref(), |name| url.parameter(name)));
            let name = parameter.unwrap_or("password");
            let text = match value {
                // RabbitMQ's default password is no secret, nor is the path of a key.
                Some(value) if matches!((name, value), (_, "") | ("password", "guest") | ("sslkey", _)) => {
                    encode(value)
                }
                _ => format!("${{{}}}", self.variable(prefix, name, value.unwrap_or_default())),
            };
            hidden = hidden + &text + piece;
        }
        hidden
    }

    /// The addresses of a broker share a variable, unless their secrets differ.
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

/// Replaces each `${NAME}` by the value of that variable.
pub(super) fn fill(url: &str) -> Result<String, String> {
    fill_from(url, environment::variable)
}

fn fill_from(url: &str, variable: impl Fn(&str) -> Option<String>) -> Result<String, String> {
    let (mut filled, mut rest) = (String::new(), url);
    while let Some((before, (name, after))) =
        rest.split_once("${").and_then(|(before, after)| Some((before, after.split_once('}')?)))
    {
        let value = variable(name).ok_or_else(|| {
            format!("the variable {name} is not set; the exported settings contain no passwords")
        })?;
        filled = filled + before + &encode(&value);
        rest = after;
    }
    Ok(filled + rest)
}

fn encode(text: &str) -> String {
    let byte = |byte: u8| {
        if byte.is_ascii_alphanumeric() { char::from(byte).to_string() } else { format!("%{byte:02X}") }
    };
    text.bytes().map(byte).collect()
}

/// Adds the parameters of the exported URL that these URLs lack, if they are of the same kind of broker.
pub(super) fn with_options(urls: &str, exported: &str) -> String {
    let kind = |url: &str| connect::description(url).map(|broker| broker.title);
    let first = split(exported).into_iter().next().filter(|first| urls != exported && kind(first).is_some());
    let Some((address, options)) = first.as_deref().and_then(|first| first.split_once('?')) else {
        return urls.to_owned();
    };
    let complete = |mut url: String| {
        let has =
            |url: &str, name: &str| ['?', '&'].iter().any(|mark| url.contains(&format!("{mark}{name}=")));
        let lacking: Vec<_> = options
            .split('&')
            .filter(|option| !has(&url, option.split('=').next().unwrap_or_default()))
            .collect();
        if kind(&url) == kind(address) && !lacking.is_empty() {
            url.push(if url.contains('?') { '&' } else { '?' });
            url += &lacking.join("&");
        }
        url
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
        let exported = "redis://dev/0?global_keyprefix=a&visibility_timeout=9";
        assert_eq!(
            with_options("redis://x/1;redis://y/1?visibility_timeout=1", exported),
            "redis://x/1?global_keyprefix=a&visibility_timeout=9;redis://y/1?visibility_timeout=1&global_keyprefix=a"
        );
        assert_eq!(with_options("amqp://x//", exported), "amqp://x//");
    }
}
