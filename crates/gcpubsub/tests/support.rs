use std::sync::Arc;

use celeriac_broker::conformance::Fixture;
use celeriac_broker::{BrokerUrl, Transport};
use celeriac_gcpubsub::PubsubTransport;
use celeriac_testkit::Pubsub;

/// An empty project on an emulator.
pub struct Project(BrokerUrl);

impl Project {
    pub fn new(options: &str) -> Option<Self> {
        Some(Self::on(celeriac_testkit::pubsub()?, options))
    }

    pub fn on(emulator: &Pubsub, options: &str) -> Self {
        let (url, host) = (emulator.fresh_url(), emulator.host());
        Project(BrokerUrl::parse(&format!("{url}?emulator_host={host}&grpc_proxy=&{options}")).unwrap())
    }
}

impl Fixture for Project {
    fn transport(&self) -> Arc<dyn Transport> {
        Arc::new(PubsubTransport::new(self.0.clone()).unwrap())
    }

    /// The name of a topic has at least three characters.
    fn name(&self, base: &str) -> String {
        format!("test.{base}")
    }

    fn load(&self, usual: usize) -> usize {
        usual / 10
    }
}
