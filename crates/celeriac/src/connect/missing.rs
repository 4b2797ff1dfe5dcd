//! Stands in for the default broker in a build that lacks it. The command line may still name another one.

use std::sync::Arc;

use async_trait::async_trait;
use celeriac_broker::{Capabilities, Connection, Error, Transport};

#[derive(Debug)]
pub(crate) struct MissingBroker;

#[async_trait]
impl Transport for MissingBroker {
    fn name(&self) -> &'static str {
        "amqp"
    }

    fn display_url(&self) -> String {
        "amqp://".to_owned()
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities::NONE
    }

    async fn connect(&self) -> Result<Arc<dyn Connection>, Error> {
        let reason =
            "the app names no broker, and the default needs the feature `amqp` of the crate celeriac";
        Err(Error::AccessRefused { broker: self.display_url(), reason: reason.to_owned() })
    }
}
