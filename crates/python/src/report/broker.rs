//! Converts a connection, as kombu has resolved it, to a URL with parameters.

use std::collections::HashSet;
use std::fmt;
use std::time::Duration;

use celeriac::connect::description;
use celeriac_broker::BrokerUrl;
use celeriac_broker::description::{AppSettings, InvalidSetting, Parameters, kombu};
use celeriac_protocol::Value;

use super::error::ReportError;
use super::fields::Fields;

/// The URLs of a broker. They contain passwords, which `Debug` hides.
#[derive(Clone, PartialEq, Eq)]
pub struct Broker {
    /// The URL, with all options as parameters: `heartbeat`, `connection_timeout`, and those of TLS.
    pub url: String,
    /// The URLs to fail over to, in order.
    pub alternatives: Vec<String>,
    /// Settings that this worker does not support, one line each.
    pub unsupported: Vec<String>,
}

/// The parameter that names the credential provider of an address.
const PROVIDER: &str = "python_credentials";

impl Broker {
    pub(crate) fn read(connection: &Fields<'_>, conf: &Fields<'_>) -> Result<Self, ReportError> {
        let mut unsupported = Vec::new();
        let mut url = complete_url(connection, conf, &mut unsupported)?;
        let mut alternatives = Vec::new();
        for other in connection.list("alternates") {
            alternatives.push(complete_url(&Fields::of("broker_url", other)?, conf, &mut unsupported)?);
        }
        // All addresses have the same options.
        let mut seen = HashSet::new();
        unsupported.retain(|line| seen.insert(line.clone()));
        let of_one_master = ["sentinel:", "rediscluster:", "redisscluster:"];
        if let Some(scheme) = of_one_master.into_iter().find(|scheme| url.starts_with(scheme)) {
            // As in kombu, all sentinels watch the same master. So do the nodes of a cluster.
            for other in std::mem::take(&mut alternatives) {
                if other.starts_with(scheme) {
                    url = format!("{url};{other}");
                }
            }
        }
        Ok(Broker { url, alternatives, unsupported })
    }

    /// Whether the broker has types of queues. Its default type may then be another one than `classic`.
    pub(crate) fn has_queue_types(&self) -> bool {
        description(&self.url).is_some_and(|broker| broker.capabilities.quorum_queues)
    }

    /// The name of the app's credential provider for one of the [`urls`](Self::urls), if it has one. The main process
    /// asks the provider by this name (`ask_provider` in `python/celeriac/report`).
    pub fn credential_provider(url: &str) -> Option<String> {
        // Of several sentinels the first has the credentials. A semicolon within a URL is escaped.
        let url = BrokerUrl::parse(url.split(';').next()?).ok()?;
        url.parameter(PROVIDER).map(str::to_owned)
    }

    /// The broker's URL, if the limit store can use the same server. It cannot with failover URLs or a credential
    /// provider, because a limit store supports neither.
    pub fn url_for_limits(&self) -> Option<&str> {
        (self.alternatives.is_empty() && Self::credential_provider(&self.url).is_none()).then_some(&self.url)
    }

    pub fn urls(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&self.url).chain(&self.alternatives).map(String::as_str)
    }
}

/// The URL of one address, with its options as parameters.
fn complete_url(
    connection: &Fields<'_>,
    conf: &Fields<'_>,
    unsupported: &mut Vec<String>,
) -> Result<String, ReportError> {
    // Python has found that the messenger cannot use this transport.
    if let Some(reason) = connection.text("refusal") {
        return Err(ReportError { name: "broker_transport".to_owned(), reason });
    }
    let url = connection.text("url").ok_or_else(|| conf.wrong("broker_url", "it is missing"))?;
    // The URL of an unknown broker stays as it is. Connecting to it fails later, and says why.
    let Some(broker) = description(&url) else { return Ok(url) };
    let mut parameters = Parameters::new(broker.title, &url);
    let kombu = kombu::Version::read(&connection.text("kombu").unwrap_or_default());
    let options = kombu.options(broker, &url, connection.value("options"));
    (broker.read_settings)(&Address { connection, conf, options }, &mut parameters)
        .map_err(|InvalidSetting { name, reason, .. }| ReportError { name, reason })?;
    if let Some(name) = connection.text("credential_provider") {
        parameters.add(PROVIDER, name);
    }
    unsupported.append(&mut parameters.unsupported);
    Ok(parameters.url())
}

struct Address<'a> {
    connection: &'a Fields<'a>,
    conf: &'a Fields<'a>,
    options: Value,
}

impl AppSettings for Address<'_> {
    fn options(&self) -> &Value {
        &self.options
    }

    fn tls(&self) -> &Value {
        self.connection.value("ssl")
    }

    fn login_method(&self) -> Option<String> {
        self.connection.text("login_method")
    }

    /// As in Celery's worker, the heartbeat in the URL takes precedence over the setting.
    fn heartbeat(&self) -> Result<Option<Duration>, InvalidSetting> {
        let heartbeat = match self.connection.named("broker_url").seconds("heartbeat") {
            Ok(None | Some(Duration::ZERO)) => self.conf.seconds("broker_heartbeat"),
            own => own,
        };
        heartbeat.map_err(|error| InvalidSetting::new(error.name, error.reason))
    }

    fn connect_timeout(&self) -> Result<Option<Duration>, InvalidSetting> {
        let timeout = self.connection.seconds("connect_timeout");
        timeout.map_err(|error| InvalidSetting::new("broker_connection_timeout", error.reason))
    }
}

impl fmt::Debug for Broker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&celeriac_broker::url::sanitize(&self.url, "**"))
    }
}
