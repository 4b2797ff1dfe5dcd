//! What the check has found. These types are the JSON that `docs/guides/check.md` describes.

use std::collections::BTreeMap;

use celeriac_broker::url::sanitize;
use serde::{Deserialize, Serialize};

/// If a password has an unescaped `/`, `?` or `#`, kombu's error has these words and then the start of the password.
const BAD_PORT: &str = "Port could not be cast to integer value";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Area {
    App,
    Broker,
    WriteBroker,
    ControlBroker,
    LimitStore,
    ResultStore,
    Defaults,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    Ok,
    NotChecked,
    /// The worker would run, but not quite as it is configured.
    Warning,
    /// The worker would not start, or a part of it that is on would not work.
    Error,
}

#[derive(Debug, Serialize)]
pub struct Finding {
    pub area: Area,
    pub server: Option<String>,
    pub subject: String,
    pub status: Status,
    pub message: String,
    pub advice: Option<String>,
}

#[derive(Debug, Default, Serialize)]
pub struct Findings {
    pub versions: BTreeMap<String, String>,
    pub findings: Vec<Finding>,
    /// The state of each replacement for a slow function of Celery: `on`, or `off: ` and the reason.
    pub fast_paths: BTreeMap<String, String>,
    #[serde(skip)]
    pub has_results_in_redis: bool,
    /// A PostgreSQL broker's schema is not ready. Later checks must not connect, since that would install it or fail.
    #[serde(skip)]
    pub lacks_schema: bool,
}

/// Adds findings about one server, or about the app.
pub struct About<'a> {
    findings: &'a mut Vec<Finding>,
    area: Area,
    server: Option<String>,
}

impl Findings {
    /// Starts adding findings about an area. The server's URL is shown without its password and its parameters.
    pub fn about(&mut self, area: Area, server: Option<&str>) -> About<'_> {
        let server = server.and_then(|url| sanitize(url, "**").split('?').next().map(str::to_owned));
        About { findings: &mut self.findings, area, server }
    }

    pub fn count(&self, status: Status) -> usize {
        self.findings.iter().filter(|finding| finding.status == status).count()
    }

    pub fn exit_code(&self, is_strict: bool) -> u8 {
        match (self.count(Status::Error), self.count(Status::Warning)) {
            (1.., _) => 1,
            (0, 1..) if is_strict => 3,
            _ => 0,
        }
    }
}

impl About<'_> {
    /// Adds a finding, unless it is there already.
    pub fn add(&mut self, status: Status, subject: &str, message: impl ToString) -> &mut Finding {
        let (area, server, message) =
            (self.area, self.server.clone(), without_passwords(&message.to_string()));
        let is_same = |known: &Finding| {
            (known.area, &known.server, &*known.subject, &known.message) == (area, &server, subject, &message)
        };
        let at = self.findings.iter().position(is_same).unwrap_or_else(|| {
            let subject = subject.to_owned();
            self.findings.push(Finding { area, server, subject, status, message, advice: None });
            self.findings.len() - 1
        });
        &mut self.findings[at]
    }

    pub fn ok(&mut self, subject: &str, message: impl ToString) {
        self.add(Status::Ok, subject, message);
    }

    pub fn not_checked(&mut self, subject: &str, message: impl ToString) {
        self.add(Status::NotChecked, subject, message);
    }

    pub fn warning(&mut self, subject: &str, message: impl ToString) -> &mut Finding {
        self.add(Status::Warning, subject, message)
    }

    pub fn error(&mut self, subject: &str, message: impl ToString) -> &mut Finding {
        self.add(Status::Error, subject, message)
    }
}

impl Finding {
    pub fn advise(&mut self, advice: impl Into<String>) {
        self.advice = Some(advice.into()).filter(|advice| !advice.is_empty());
    }
}

/// Hides the passwords of the URLs in a text, which may be that of any exception, and joins its lines.
pub fn without_passwords(text: &str) -> String {
    let text = match text.split_once(BAD_PORT) {
        Some((start, _)) => {
            format!("{start}a URL has an invalid port, or a password that is not percent-encoded")
        }
        None => text.to_owned(),
    };
    text.split_whitespace().map(|word| sanitize(word, "**")).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::without_passwords;

    #[test]
    fn passwords_are_hidden_in_any_text() {
        for text in [
            "ValueError: cannot use 'redis://me:s3cret@host/0' (app.py:3)",
            "amqp://me:s3cret/more@host//;amqp://me:s3cret@other// fails",
            "rediss://host/0?ssl_password=s3cret fails",
            "ValueError: Port could not be cast to integer value as 's3cret'",
        ] {
            assert!(!without_passwords(text).contains("s3cret"), "{text}");
        }
    }
}
