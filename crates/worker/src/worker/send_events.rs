//! The step that sends events.

use std::sync::Arc;

use async_trait::async_trait;
use celeriac_broker::Error;
use tokio::task::JoinHandle;

use crate::observe::events::Dispatcher;
use crate::shared::{Consumer, Include, Step};

/// Runs the event dispatcher.
#[derive(Default)]
pub(super) struct SendEvents {
    running: Option<(Arc<Dispatcher>, JoinHandle<()>)>,
}

#[async_trait]
impl Step for SendEvents {
    fn label(&self) -> &'static str {
        "Events"
    }

    fn requires(&self) -> &'static [&'static str] {
        &["Connection"]
    }

    fn include(&self, consumer: &Consumer) -> Include {
        Include::when(consumer.events().enabled, "events, gossip and heartbeats are all off")
    }

    async fn start(&mut self, consumer: &Arc<Consumer>) -> Result<(), Error> {
        let dispatcher = consumer.events().clone();
        let running = dispatcher.clone();
        self.running = Some((dispatcher, tokio::spawn(async move { running.run().await })));
        Ok(())
    }

    async fn stop(&mut self) {
        if let Some((dispatcher, running)) = self.running.take() {
            dispatcher.end();
            let _ = running.await;
        }
    }
}
