//! Reads the URL of Pub/Sub, and connects to it.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::description::Description;
use celeriac_broker::url::UrlError;
use celeriac_broker::{BrokerUrl, Connection, Error, LeaseTerms, Transport};
use tokio::net::TcpStream;

use crate::connection::{IO, PubsubConnection};
use crate::description::DESCRIPTION;
use crate::options::{NAME, Options};

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The Pub/Sub service of one Google Cloud project.
#[derive(Debug, Clone)]
pub struct PubsubTransport {
    options: Options,
}

impl PubsubTransport {
    /// Reads `gcpubsub://projects/ID?OPTION=VALUE` and the environment variables of Google's clients. It
    /// does not connect. `docs/brokers/pubsub.md` lists the options and the variables.
    ///
    /// # Errors
    /// When the URL has another form, or an option is unknown or out of range.
    pub fn new(url: BrokerUrl) -> Result<Self, UrlError> {
        match Options::parse(&url, |name| std::env::var(name).ok()) {
            Ok(options) => Ok(PubsubTransport { options }),
            Err(reason) => Err(UrlError { url: url.to_string(), reason }),
        }
    }
}

#[async_trait]
impl Transport for PubsubTransport {
    fn name(&self) -> &'static str {
        NAME
    }

    fn queue_prefix(&self) -> &str {
        &self.options.queue_name_prefix
    }

    fn display_url(&self) -> String {
        self.options.display_url()
    }

    fn description(&self) -> Option<&'static Description> {
        Some(&DESCRIPTION)
    }

    async fn connect(&self) -> Result<Arc<dyn Connection>, Error> {
        Ok(Arc::new(IO.run(PubsubConnection::open(self.options.clone())).await?))
    }

    /// Connects a worker. Of its terms, Pub/Sub only needs to know whether rejected messages stay with the broker.
    async fn connect_for_tasks(&self, terms: LeaseTerms) -> Result<Arc<dyn Connection>, Error> {
        let options = Options { holds_rejected: terms.keeps_rejected, ..self.options.clone() };
        PubsubTransport { options }.connect().await
    }

    async fn is_reachable(&self) -> bool {
        let endpoint = self.options.proxy.as_ref().map_or(&self.options.endpoint, |proxy| &proxy.address);
        let port = endpoint.port_u16().unwrap_or(if self.options.is_emulated() { 80 } else { 443 });
        let connecting = TcpStream::connect(format!("{}:{port}", endpoint.host().unwrap_or_default()));
        let probe = async { Ok(matches!(tokio::time::timeout(PROBE_TIMEOUT, connecting).await, Ok(Ok(_)))) };
        IO.run(probe).await == Ok(true)
    }
}
