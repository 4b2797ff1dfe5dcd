//! Sends the signals of Celery's main process to receivers in the app, in the order in which things happen.
//!
//! A task waits for the receivers of `task_received` (`pool/driver.rs`), so a slow one slows the worker down, as it does
//! with Celery. Heartbeats wait for nothing. `bootsteps.rs` sends `worker_ready`, before the first task is received.
//! The main process sends `task_revoked` and `task_unknown` by itself.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use async_trait::async_trait;
use celeriac_protocol::codec::Accept;
use celeriac_protocol::{Map, Message, Value};
use celeriac_worker::{Observer, Origin, RequestInfo};

use crate::host::{About, HostError, MainProcess};
use crate::task_call::TaskCall;

/// Sends the signals that have receivers.
pub struct Signals {
    main: Arc<MainProcess>,
    /// The names of the signals that have receivers.
    wanted: RwLock<HashSet<String>>,
    hostname: String,
    accept: Accept,
    /// The main process has not handled the last `heartbeat_sent`.
    is_heartbeat_queued: Arc<AtomicBool>,
}

impl Signals {
    /// Sends these signals, and those whose first receiver the app connects later.
    pub fn follow(
        receivers: &HashSet<String>,
        main: Arc<MainProcess>,
        hostname: &str,
        accept: &Accept,
    ) -> Arc<Self> {
        let signals = Arc::new(Signals {
            main: main.clone(),
            wanted: RwLock::default(),
            hostname: hostname.to_owned(),
            accept: accept.clone(),
            is_heartbeat_queued: Arc::default(),
        });
        signals.want(receivers.clone());
        let followed = Arc::downgrade(&signals);
        main.on_call("signals", move |arguments| {
            let names = arguments.get("names").and_then(Value::as_list).unwrap_or_default();
            if let Some(signals) = followed.upgrade() {
                signals.want(names.iter().filter_map(Value::as_str).map(str::to_owned).collect());
            }
            Ok(Value::Null)
        });
        signals
    }

    /// Sends `worker_shutdown`, after an orderly shutdown.
    pub async fn shut_down(&self) {
        // This ignores `wanted`, because a receiver may have been connected at any time.
        let _ = self.main.signal("worker_shutdown", &Map::new(), None).await;
    }

    /// Returns when the receivers of all earlier signals have run.
    pub async fn settled(&self) {
        let _ = self.main.ping().await; // a main process that has ended receives nothing any more
    }

    fn want(&self, names: HashSet<String>) {
        self.main.has_task_receivers().store(names.contains("task_received"), Ordering::Relaxed);
        *self.wanted.write().unwrap_or_else(PoisonError::into_inner) = names;
    }

    fn wants(&self, name: &str) -> bool {
        self.wanted.read().unwrap_or_else(PoisonError::into_inner).contains(name)
    }

    async fn send(&self, name: &str, arguments: &Map, about: Option<About<'_>>) {
        if self.wants(name)
            && let Err(error @ HostError::Marshal(_)) = self.main.signal(name, arguments, about).await
        {
            tracing::error!("Cannot send the signal {name} to its receivers: {error}");
        }
    }
}

#[async_trait]
impl Observer for Signals {
    /// A main process that is blocked gets one signal for all heartbeats that it has missed.
    async fn heartbeat(&self) {
        if self.wants("heartbeat_sent") && !self.is_heartbeat_queued.swap(true, Ordering::Relaxed) {
            let (main, is_queued) = (self.main.clone(), self.is_heartbeat_queued.clone());
            tokio::spawn(async move {
                let _ = main.signal("heartbeat_sent", &Map::new(), None).await;
                let _ = main.ping().await; // is answered after the receivers have run
                is_queued.store(false, Ordering::Relaxed);
            });
        }
    }

    async fn received(&self, info: &RequestInfo) {
        if !self.minds_received() {
            return;
        }
        match TaskCall::new(info, &self.hostname, &self.accept) {
            Ok(call) => self.send("task_received", &Map::new(), Some(About::Task(&call.as_call()))).await,
            // The pool builds the same call, and fails the task for this error.
            Err(error) => tracing::debug!("no task_received for {}: {error}", info.label()),
        }
    }

    fn minds_received(&self) -> bool {
        self.main.has_task_receivers().load(Ordering::Relaxed)
    }

    fn minds_rejected(&self) -> bool {
        self.wants("task_rejected")
    }

    async fn rejected(&self, message: Message, origin: &Origin, reason: Option<String>) {
        let exc = Map::from_iter([("exc", Value::from(reason))]);
        match TaskCall::raw(&message, origin, &self.hostname, &self.accept).await {
            Ok(call) => self.send("task_rejected", &exc, Some(About::Message(&call.as_call()))).await,
            // Celery does not send it for a message that it cannot decode.
            Err(error) => tracing::debug!("no task_rejected: {error}"),
        }
    }
}
