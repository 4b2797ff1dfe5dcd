//! Keeps a zygote and a service running for the pool and the rest of the worker.

use std::fs::File;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use celeriac_protocol::{EncodedBody, Map, Value};
use celeriac_worker::{Backoff, ChildProcesses};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::time::timeout;

use crate::host::{
    About, Action, Call, CallHandler, Child, Events, HostError, Lost, Service, StartError, Started, Zygote,
};

/// How long the service may take for one request: receivers and the result store of an app may hang.
const SERVICE_TIMEOUT: Duration = Duration::from_secs(60);
/// How often to check for a zygote that is being restarted.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How long the last child and the zygote may each take to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Starts a new zygote after the last one has died.
pub type Revive = Box<dyn Fn() -> BoxFuture<'static, Result<Started, StartError>> + Send + Sync>;

/// Lists the children that can take jobs, with their names.
type ListChildren = Box<dyn Fn() -> Vec<(String, Arc<Child>)> + Send + Sync>;

/// Restarts the zygote when it dies. Forks the service when it is first needed, and replaces one that hangs.
pub struct ZygoteSupervisor {
    zygote: Mutex<Arc<Zygote>>,
    service: tokio::sync::Mutex<Option<Arc<Service>>>,
    revive: Revive,
    is_stopped: AtomicBool,
    children: OnceLock<ListChildren>,
    last_child: OnceLock<Arc<Child>>,
    call_handler: OnceLock<Arc<dyn CallHandler>>,
}

impl ZygoteSupervisor {
    /// Supervises a zygote that has started.
    pub fn new(zygote: Zygote, revive: Revive) -> Arc<Self> {
        Arc::new(ZygoteSupervisor {
            zygote: Mutex::new(Arc::new(zygote)),
            service: tokio::sync::Mutex::default(),
            revive,
            is_stopped: AtomicBool::new(false),
            children: OnceLock::new(),
            last_child: OnceLock::new(),
            call_handler: OnceLock::new(),
        })
    }

    /// Sends one of the app's signals.
    ///
    /// # Errors
    /// Those of [`Service::signal`], and when there can be no service; [`HostError::Busy`] when it takes too long.
    pub async fn signal(
        &self,
        name: &str,
        arguments: &Map,
        about: Option<About<'_>>,
    ) -> Result<(), HostError> {
        let service = self.service().await?;
        self.in_time(&service, service.signal(name, arguments, about)).await
    }

    /// Passes a record to the app's logging: [`Service::log`].
    ///
    /// # Errors
    /// As [`signal`](Self::signal).
    pub async fn log(
        &self,
        level: u8,
        logger: &str,
        text: &str,
        data: &Map,
        created: f64,
    ) -> Result<(), HostError> {
        let service = self.service().await?;
        self.in_time(&service, service.log(level, logger, text, data, created)).await
    }

    /// Returns when the service has done everything that it was asked before.
    ///
    /// # Errors
    /// As [`control`](Self::control).
    pub async fn settled(&self) -> Result<(), HostError> {
        self.control("ping", &Map::new()).await.map(drop)
    }

    /// Runs a remote control command and returns its reply.
    ///
    /// # Errors
    /// Those of [`Service::control`]; [`HostError::Busy`] when it takes too long.
    pub async fn control(&self, name: &str, arguments: &Map) -> Result<Value, HostError> {
        let service = self.service().await?;
        self.in_time(&service, service.control(name, arguments)).await
    }

    /// Decodes a control message with the app's serializers: [`Service::decode`].
    ///
    /// # Errors
    /// As [`control`](Self::control).
    pub async fn decode(&self, body: &EncodedBody) -> Result<EncodedBody, HostError> {
        let service = self.service().await?;
        self.in_time(&service, service.decode(body)).await
    }

    /// Encodes a control message with the app's `task_serializer`: [`Service::encode`].
    ///
    /// # Errors
    /// As [`control`](Self::control).
    pub async fn encode(&self, json: &EncodedBody) -> Result<EncodedBody, HostError> {
        let service = self.service().await?;
        self.in_time(&service, service.encode(json)).await
    }

    /// Writes these revoked ids to Celery's own statedb: [`Service::keep_revoked`].
    ///
    /// # Errors
    /// As [`control`](Self::control).
    pub async fn keep_revoked(&self, path: &str, ids: &[String]) -> Result<(), HostError> {
        let service = self.service().await?;
        self.in_time(&service, service.keep_revoked(path, ids)).await
    }

    /// The children of the pool that can take jobs, with their names.
    pub fn children(&self) -> Vec<(String, Arc<Child>)> {
        self.children.get().map(|list| list()).unwrap_or_default()
    }

    /// Stops the embedded beat, so that the app begins nothing new by itself.
    pub async fn quiet(&self) {
        self.zygote().quiet().await;
    }

    /// Ends the zygote and everything that it has forked. The app's exit handlers run first, unless they hang.
    pub async fn stop(&self) {
        self.is_stopped.store(true, Ordering::Release);
        self.service.lock().await.take();
        let child_hangs = match self.last_child.get() {
            // If the child has died, the zygote runs the handlers.
            Some(child) => timeout(EXIT_TIMEOUT, child.stop()).await.is_err(),
            None => false,
        };
        let zygote = self.zygote();
        if timeout(EXIT_TIMEOUT, zygote.stop()).await.is_err() || child_hangs {
            tracing::warn!("The app's exit handlers do not end: they are killed");
        }
    }

    /// Sets the handler for the calls of every service. There is only one worker.
    pub(crate) fn set_call_handler(&self, handler: Arc<dyn CallHandler>) {
        let _ = self.call_handler.set(handler);
    }

    /// The service, ready for requests that call back. It may have started before the handler was set, for the log.
    pub(crate) async fn service(&self) -> Result<Arc<Service>, HostError> {
        let service = self.live_service().await?;
        if let Some(handler) = self.call_handler.get() {
            service.set_call_handler(handler);
        }
        Ok(service)
    }

    /// Says how to list the children of the pool. There is only one pool.
    pub(super) fn list_children_by(
        &self,
        list: impl Fn() -> Vec<(String, Arc<Child>)> + Send + Sync + 'static,
    ) {
        let _ = self.children.set(Box::new(list));
    }

    /// Takes over the child in which [`stop`](Self::stop) runs the app's exit handlers.
    pub(super) fn set_last_child(&self, child: Arc<Child>) {
        let _ = self.last_child.set(child);
    }

    /// Has the service do what Celery's main process does for a task that its child could not finish.
    pub(super) async fn lost(&self, call: &Call<'_>, why: Lost<'_>) -> Result<Vec<Action>, HostError> {
        let service = self.service().await?;
        match timeout(SERVICE_TIMEOUT, service.lost(call, why)).await {
            Ok(Err(HostError::Gone)) => {
                // It may have died of something else, so try once more. If this request kills it, so be it.
                let service = self.service().await?;
                timeout(SERVICE_TIMEOUT, service.lost(call, why)).await.unwrap_or(Err(HostError::Busy))
            }
            Ok(actions) => actions,
            Err(_) => Err(self.replace(&service).await),
        }
    }

    /// Forks a child. With a statedb, the child notes in a file which tasks it begins.
    pub(super) async fn fork(&self, slot: u32, notes: Option<Arc<File>>) -> Result<Child, HostError> {
        let zygote = self.zygote();
        zygote.fork_noting(slot, notes).await
    }

    /// Starts a new zygote. Tries again with growing pauses until it succeeds.
    pub(super) async fn revive(&self) -> Events {
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
        loop {
            match (self.revive)().await {
                Ok(Started { zygote, events, .. }) => {
                    *self.zygote.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(zygote);
                    return events;
                }
                Err(error) => tracing::error!("The app cannot be started again: {error}"),
            }
            tokio::time::sleep(backoff.next()).await;
        }
    }

    pub(super) fn zygote(&self) -> Arc<Zygote> {
        self.zygote.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The service, or a new one if it has ended.
    async fn live_service(&self) -> Result<Arc<Service>, HostError> {
        let mut slot = self.service.lock().await;
        if let Some(service) = slot.as_ref().filter(|service| service.ended().now_or_never().is_none()) {
            return Ok(service.clone());
        }
        let deadline = Instant::now() + SERVICE_TIMEOUT;
        let service = loop {
            match self.zygote().service().await {
                // The zygote is being restarted.
                Err(HostError::Gone)
                    if !self.is_stopped.load(Ordering::Acquire) && Instant::now() < deadline =>
                {
                    tokio::time::sleep(CHECK_INTERVAL).await;
                }
                service => break Arc::new(service?),
            }
        };
        *slot = Some(service.clone());
        Ok(service)
    }

    /// Waits for an answer of the service, which is replaced if it takes too long.
    async fn in_time<T>(
        &self,
        service: &Arc<Service>,
        answer: impl Future<Output = Result<T, HostError>>,
    ) -> Result<T, HostError> {
        match timeout(SERVICE_TIMEOUT, answer).await {
            Ok(answer) => answer,
            Err(_) => Err(self.replace(service).await),
        }
    }

    /// Forgets a service that hangs. At the next request the zygote kills it and forks another one.
    async fn replace(&self, hung: &Arc<Service>) -> HostError {
        tracing::error!("The service does not answer within {SERVICE_TIMEOUT:?}: another one is started");
        let mut slot = self.service.lock().await;
        if slot.as_ref().is_some_and(|service| Arc::ptr_eq(service, hung)) {
            slot.take();
        }
        HostError::Busy
    }
}

#[async_trait]
impl ChildProcesses for ZygoteSupervisor {
    fn started(&self) -> Vec<u32> {
        self.children().iter().map(|(_, child)| child.pid().unsigned_abs()).collect()
    }

    async fn ping(&self) -> bool {
        self.zygote().ping().await.is_ok()
    }
}
