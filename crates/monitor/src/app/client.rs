use std::sync::Arc;

use celeriac::ClientParts;
use celeriac::control::Control;
use celeriac_limits::Store;
use celeriac_worker::control::Codec;
use celeriac_worker::{Producer, Settings};

use super::rust::RustApp;
use super::tasks::TaskApp;
use crate::deployment::Deployment;

/// The connections and settings of an app.
#[derive(Clone)]
pub struct Client {
    pub(crate) parts: Arc<ClientParts>,
    pub(crate) app: Arc<dyn TaskApp>,
    /// Identifies the app's schedule. Without it, the monitor shows all on the broker.
    pub(crate) schedule_id: Option<String>,
    /// What may be changed. Without it, that is everything on the broker.
    pub(crate) deployment: Option<Deployment>,
    routed_queues: Arc<[String]>,
    pub(crate) limits: Option<Store>,
}

impl Client {
    /// For a Python app. `codec` has the serializers that only the app knows.
    pub fn new(
        settings: Settings,
        producer: Producer,
        codec: Arc<dyn Codec>,
        app: Arc<dyn TaskApp>,
        schedule_id: String,
    ) -> Self {
        let parts = ClientParts { settings, producer: Arc::new(producer), codec: Some(codec) };
        Client {
            parts: Arc::new(parts),
            app,
            schedule_id: Some(schedule_id),
            deployment: None,
            routed_queues: Arc::default(),
            limits: None,
        }
    }

    /// Sets the store of limits.
    #[doc(hidden)]
    #[must_use]
    pub fn with_limits(self, limits: Option<Store>) -> Self {
        Client { limits, ..self }
    }

    /// Leaves the tasks, queues and workers of other apps alone.
    #[doc(hidden)]
    #[must_use]
    pub fn confined(self, id: String, queues: Vec<String>, names_queues: bool) -> Self {
        let deployment = Deployment { id, queues: queues.into_iter().collect(), names_queues };
        Client { deployment: Some(deployment), ..self }
    }

    /// Has these queues shown, even if no worker consumes them.
    #[doc(hidden)]
    #[must_use]
    pub fn routing_to(self, queues: Vec<String>) -> Self {
        Client { routed_queues: queues.into(), ..self }
    }

    /// The queues that the app defines, or routes tasks to.
    pub(crate) fn queues(&self) -> impl Iterator<Item = &str> {
        let settings = &self.producer().settings().queues;
        let default = settings.known.is_empty().then_some(&*settings.default);
        let known = settings.known.iter().map(|queue| queue.name()).chain(default);
        known.chain(self.routed_queues.iter().map(String::as_str))
    }

    pub(crate) fn producer(&self) -> &Producer {
        &self.parts.producer
    }

    pub(crate) fn control(&self) -> Control {
        self.parts.control()
    }
}

impl From<celeriac::App> for Client {
    fn from(app: celeriac::App) -> Self {
        let parts =
            ClientParts { settings: app.settings().clone(), producer: app.producer().clone(), codec: None };
        Client {
            parts: Arc::new(parts),
            limits: app.limit_store(),
            app: Arc::new(RustApp(app)),
            schedule_id: None,
            deployment: None,
            routed_queues: Arc::default(),
        }
    }
}
