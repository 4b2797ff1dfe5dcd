//! The [`Client`]: the broker, the result store and the limit store of the app that the monitor shows.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use celeriac::__private::ClientParts;
use celeriac::control::Control;
use celeriac_limits::{Broker, Listing, Query, SCOPE, Store};
use celeriac_worker::control::Codec;
use celeriac_worker::{Producer, Settings};

use super::rust::RustApp;
use super::tasks::TaskApp;
use crate::deployment::Deployment;

/// How many unique keys are searched for one that is given without the hash at its end.
const SEARCHED_LOCKS: u32 = 1_000;

#[derive(Clone)]
pub struct Client {
    pub(crate) parts: Arc<ClientParts>,
    pub(crate) app: Arc<dyn TaskApp>,
    /// Identifies the app's schedule. Without it, the monitor shows all on the broker.
    pub(crate) schedule_id: Option<String>,
    /// The app and the queues that actions may change. Without it, they may change everything on the broker.
    pub(crate) deployment: Option<Deployment>,
    routed_queues: Arc<[String]>,
    pub(crate) limits: Option<Store>,
    /// Whether the app is unknown, so that it may not use the limit store. A store that never answers is then not
    /// reported.
    pub(crate) may_lack_limits: bool,
    /// The names under which the limit store knows this broker. Several brokers can share one store.
    broker: Arc<OnceLock<Broker>>,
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
            may_lack_limits: false,
            broker: Arc::default(),
        }
    }

    #[must_use]
    pub fn with_limits(self, limits: Option<Store>) -> Self {
        Client { limits, ..self }
    }

    #[must_use]
    pub fn perhaps_without_limits(self, may_lack_limits: bool) -> Self {
        Client { may_lack_limits, ..self }
    }

    /// Confines actions to the app with this id and these queues. `names_queues` says whether it has routes or further
    /// queues besides its default one, so that the id alone does not identify it.
    #[must_use]
    pub fn confined(self, id: String, queues: Vec<String>, names_queues: bool) -> Self {
        let deployment = Deployment { id, queues: queues.into_iter().collect(), names_queues };
        Client { deployment: Some(deployment), ..self }
    }

    /// Adds the queues that the app routes tasks to. The monitor shows them even if no worker consumes them.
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

    /// Reads the limit store, and keeps only the *backlogs* (the counts for one queue and task name) of this broker.
    ///
    /// The store may know this broker by several names, and the broker is asked which are its own. While it does not
    /// answer, backlogs under names that it has not confirmed are left out.
    pub(crate) async fn own_limited(&self, query: Query) -> Result<Listing, celeriac_limits::Error> {
        let Some(store) = &self.limits else { return Ok(Listing::default()) };
        let (mut listing, publisher) = (store.list(query).await?, self.producer().publisher());
        let broker = self.broker.get_or_init(|| Broker::new(&**publisher.transport()));
        broker.recall(store).await?; // loads the name that this machine has adopted for the broker earlier
        let names: Vec<_> = listing
            .backlogs
            .iter()
            .filter_map(|backlog| backlog.broker.clone())
            .chain(listing.brokers.clone())
            .collect();
        let _ = tokio::time::timeout(Duration::from_secs(5), broker.examine(publisher, &names)).await;
        listing.backlogs.retain(|backlog| broker.has(backlog.broker.as_ref()));
        Ok(listing)
    }

    /// The names in the limit store that an operator's key may mean: the key itself, or with the prefix of each kind of
    /// limit. A unique key may also have `#` and a hash of its app, task and headers. It ends in `@BROKER` unless this
    /// broker was the first to use the store.
    pub(crate) async fn lanes_of(&self, key: &str) -> Result<Vec<String>, celeriac_limits::Error> {
        let Listing { brokers, locks, .. } =
            self.own_limited(Query { locks: SEARCHED_LOCKS, ..Query::default() }).await?;
        // `brokers` is oldest first, so index 0 is the first user of the store. `SCOPE` is the `#`.
        let own =
            brokers.iter().position(|name| self.broker.get().is_some_and(|broker| broker.has(Some(name))));
        let end =
            own.filter(|index| *index > 0).map_or_else(String::new, |index| format!("@{}", brokers[index]));
        let start = format!("unique:{key}{SCOPE}");
        let is_scoped = |name: &String| {
            let scope = name.strip_prefix(&start).and_then(|rest| rest.strip_suffix(&end));
            scope.is_some_and(|scope| scope.chars().all(|digit| digit.is_ascii_hexdigit()))
        };
        let exact = [
            key.to_owned(),
            format!("concurrency:{key}"),
            format!("rate:{key}"),
            format!("unique:{key}{end}"),
        ];
        Ok(exact.into_iter().chain(locks.into_iter().map(|lock| lock.name).filter(is_scoped)).collect())
    }

    pub(crate) fn holds_countdowns(&self) -> bool {
        self.producer().publisher().transport().quirks().holds_countdowns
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
            may_lack_limits: false,
            broker: Arc::default(),
            app: Arc::new(RustApp(app)),
            schedule_id: None,
            deployment: None,
            routed_queues: Arc::default(),
        }
    }
}
