//! The options of health checks. A worker and its probe read the same variables of the environment.

use std::net::SocketAddr;
use std::time::Duration;

use crate::cli::error::Error;
use crate::cli::values;
use crate::environment;

const LIVENESS_TIMEOUT: Duration = Duration::from_secs(60);

/// The valid options of health checks.
pub struct Options {
    /// `--http`.
    pub http: Option<SocketAddr>,
    /// `--liveness-file`, before placeholders such as `%n` are expanded.
    pub file: Option<String>,
    /// `--liveness-timeout`.
    pub timeout: Duration,
}

impl Options {
    /// Reads the command line, else the environment. An empty value turns an option off.
    ///
    /// # Errors
    /// [`Error::Usage`] when a value is invalid.
    pub fn read(given: impl Fn(&str) -> Option<String>) -> Result<Self, Error> {
        let variable = |name: &str| format!("CELERIAC_{}", name.replace('-', "_").to_uppercase());
        let of_variable = |name: &str| environment::variable(&variable(name));
        let text = |name: &str| given(name).or_else(|| of_variable(name)).filter(|text| !text.is_empty());
        let invalid = |name: &str, reason: String| {
            let source = (text(name) == of_variable(name)).then(|| format!(" (from {})", variable(name)));
            Error::Usage(format!("Invalid value for '--{name}': {reason}{}", source.unwrap_or_default()))
        };
        let http = text("http").map(|text| address(&text)).transpose();
        let timeout = text("liveness-timeout").map_or(Ok(LIVENESS_TIMEOUT), |text| positive_seconds(&text));
        Ok(Options {
            http: http.map_err(|reason| invalid("http", reason))?,
            file: text("liveness-file"),
            timeout: timeout.map_err(|reason| invalid("liveness-timeout", reason))?,
        })
    }
}

/// Reads `IP:PORT`. Host names are not resolved: a health check must not depend on DNS.
pub(super) fn address(text: &str) -> Result<SocketAddr, String> {
    let address = match text.strip_prefix("localhost:") {
        Some(port) => format!("127.0.0.1:{port}").parse(),
        None => text.parse(),
    };
    address.map_err(|_| format!("expected IP:PORT, such as 127.0.0.1:9808 or [::]:9808, not {text:?}"))
}

pub(super) fn positive_seconds(text: &str) -> Result<Duration, String> {
    let seconds = values::seconds(text).ok().filter(|seconds| !seconds.is_zero());
    seconds.ok_or_else(|| "expected a number of seconds above 0".to_owned())
}
