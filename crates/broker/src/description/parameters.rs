//! Converts the settings of a Python app to parameters of its broker's URL.

use std::time::Duration;

use celeriac_protocol::{Value, repr};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};

/// The settings of a Python app for one URL of its broker, as kombu has resolved them.
pub trait AppSettings {
    /// `broker_transport_options`.
    fn options(&self) -> &Value;

    /// The parameters of TLS. The value is false without TLS.
    fn tls(&self) -> &Value;

    /// `broker_login_method`.
    fn login_method(&self) -> Option<String>;

    /// `broker_heartbeat`, or that of the URL.
    fn heartbeat(&self) -> Result<Option<Duration>, InvalidSetting>;

    /// `broker_connection_timeout`.
    fn connect_timeout(&self) -> Result<Option<Duration>, InvalidSetting>;
}

/// A setting that no worker can use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvalidSetting {
    pub name: String,
    pub reason: String,
}

impl InvalidSetting {
    pub fn new(name: impl Into<String>, reason: String) -> Self {
        InvalidSetting { name: name.into(), reason }
    }
}

/// A URL, and the parameters that are added to it.
pub struct Parameters {
    pub scheme: String,
    /// Whether the URL's own query stays beside the added parameters. Otherwise these replace it, because kombu has
    /// already merged the query into the settings from which they come.
    pub keeps_own: bool,
    /// A line for each option that has no effect.
    pub unsupported: Vec<String>,
    title: &'static str,
    after_scheme: String,
    pairs: Vec<(String, String)>,
}

impl Parameters {
    /// `title` names the broker in messages.
    pub fn new(title: &'static str, url: &str) -> Self {
        let (scheme, after_scheme) = url.split_once(':').unwrap_or(("", url));
        let (scheme, after_scheme) = (scheme.to_owned(), after_scheme.to_owned());
        Parameters {
            scheme,
            keeps_own: false,
            unsupported: Vec::new(),
            title,
            after_scheme,
            pairs: Vec::new(),
        }
    }

    pub fn add(&mut self, name: &str, value: impl ToString) {
        self.pairs.push((name.to_owned(), value.to_string()));
    }

    /// Adds text, a number, or a list of integers with commas between them.
    pub fn add_value(&mut self, prefix: &str, name: &str, value: &Value) -> Result<(), InvalidSetting> {
        let text = match value {
            Value::Bytes(bytes) => String::from_utf8(bytes.clone()).ok(),
            Value::List(items) if !items.is_empty() => {
                let items = items.iter().map(|item| item.as_i64().map(|item| item.to_string()));
                items.collect::<Option<Vec<_>>>().map(|items| items.join(","))
            }
            value => scalar(value),
        };
        let text = text.ok_or_else(|| {
            // The error never shows a password. A Python object arrives as a dict with its `__repr__`.
            let shown = match value.as_map().and_then(|map| map.get("__repr__")?.as_str()) {
                _ if name.ends_with("password") => value.type_name().to_owned(),
                Some(repr) => repr.to_owned(),
                None => repr::value(value),
            };
            let reason = format!("expected text, a number or a list of integers, not {shown}");
            InvalidSetting::new(format!("broker_transport_options: {name}"), reason)
        })?;
        self.add(&format!("{prefix}{name}"), text);
        Ok(())
    }

    /// Adds the parameters of TLS. A list adds its parameter once for each item.
    pub fn add_tls(&mut self, prefix: &str, tls: &Value) -> Result<(), InvalidSetting> {
        for (name, value) in Self::entries(tls) {
            let values = value.as_list().unwrap_or(std::slice::from_ref(value));
            for value in values.iter().filter(|value| !value.is_null()) {
                self.add_value(prefix, name, value)?;
            }
        }
        Ok(())
    }

    /// Adds the options that the transport reads (`is_taken`), and reports the others as having no effect, unless they
    /// are `unneeded`. The names of nested options are joined by dots, and a list adds its name once for each item.
    pub fn add_options(&mut self, options: &Value, is_taken: impl Fn(&str) -> bool, unneeded: &[&str]) {
        let mut pairs = Vec::new();
        Self::entries(options).for_each(|(name, value)| flatten(name.to_owned(), value, &mut pairs));
        for (name, value) in pairs {
            if is_taken(&name) {
                self.pairs.push((name, value));
            } else if !Self::is_among(&name, unneeded) {
                self.report(&name);
            }
        }
    }

    pub fn report(&mut self, name: &str) {
        self.unsupported.push(format!("broker_transport_options: {name} has no effect on {}", self.title));
    }

    pub fn url(&self) -> String {
        let replaces_query = !self.pairs.is_empty() && !self.keeps_own;
        let rest = self.after_scheme.as_str();
        let rest = if replaces_query { rest.split('?').next().unwrap_or(rest) } else { rest };
        let pairs = self.pairs.iter().map(|(name, value)| format!("{}={}", escape(name), escape(value)));
        let pairs = pairs.collect::<Vec<_>>().join("&");
        let mark = match (pairs.is_empty(), rest.contains('?')) {
            (true, _) => "",
            (false, true) => "&",
            (false, false) => "?",
        };
        format!("{}:{rest}{mark}{pairs}", self.scheme)
    }

    /// The entries of a dict that are not `None`.
    pub fn entries(dict: &Value) -> impl Iterator<Item = (&str, &Value)> {
        dict.as_map().into_iter().flat_map(|dict| dict.iter()).filter(|(_, value)| !value.is_null())
    }

    /// Whether a name is that of one of these options, or of something nested in it.
    pub fn is_among(name: &str, options: &[&str]) -> bool {
        let mut rests = options.iter().filter_map(|option| name.strip_prefix(option));
        rests.any(|rest| rest.is_empty() || rest.starts_with('.'))
    }
}

fn flatten(name: String, value: &Value, pairs: &mut Vec<(String, String)>) {
    match value {
        Value::Map(map) => map.iter().for_each(|(key, item)| flatten(format!("{name}.{key}"), item, pairs)),
        Value::List(items) => items.iter().for_each(|item| flatten(name.clone(), item, pairs)),
        value => pairs.extend(scalar(value).map(|text| (name, text))),
    }
}

fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(truth) => Some(truth.to_string()),
        Value::Int(number) => Some(number.to_string()),
        Value::Float(number) => Some(number.to_string()),
        _ => None,
    }
}

/// Percent-encodes a name or value for a URL's query. The usual characters of a file's path stay as they are.
pub fn escape(text: &str) -> PercentEncode<'_> {
    const RESERVED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');
    utf8_percent_encode(text, RESERVED)
}
