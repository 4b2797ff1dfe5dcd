//! Receives notifications of results for all callers that wait, over one connection.
//!
//! Redis publishes each stored result in a channel with the name of its key. The subscriber subscribes to the
//! channels of the tasks that have waiters. Results that were stored before are found by a fetch after
//! subscribing.
//!
//! The task that listens ends with its tokio runtime. It then leaves its state in [`Idle`], and a caller on another
//! runtime spawns it again.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use celeriac_broker::lock::lock;
use celeriac_redis_client::Target;
use futures_util::StreamExt;
use redis::aio::{PubSubSink, PubSubStream};
use redis::{RedisError, RedisResult};
use tokio::sync::futures::Notified;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::connection::{ANSWER_TIMEOUT, CONNECT_TIMEOUT, may_recover};
use super::denial;
use super::keys::Keys;
use crate::waiters::{Change, Notice, Waiters};
use crate::{Error, Settings, backoff};

/// The maximum number of channels in one command.
const BATCH_SIZE: usize = 500;

/// Starts the task that listens when the first caller waits.
pub(super) struct Subscriber {
    state: Mutex<State>,
    idle: Arc<Idle>,
    display_url: String,
}

enum State {
    Open(Option<JoinHandle<()>>),
    Closed,
}

/// Keeps [`Listen`] while no task uses it.
struct Idle {
    listen: Mutex<Option<Box<Listen>>>,
    /// Notified when the task was aborted by the end of its runtime.
    aborted: Notify,
}

pub(super) struct Listen {
    pub(super) target: Target,
    pub(super) keys: Arc<Keys>,
    pub(super) settings: Arc<Settings>,
    pub(super) waiters: Arc<Waiters>,
    /// Reports the Celery tasks that get their first waiting caller or lose their last one.
    pub(super) changes: mpsc::UnboundedReceiver<Change>,
}

impl Subscriber {
    pub(super) fn new(listen: Listen) -> Self {
        let display_url = listen.target.display_url().to_owned();
        let idle = Arc::new(Idle { listen: Mutex::new(Some(Box::new(listen))), aborted: Notify::new() });
        Subscriber { state: Mutex::new(State::Open(None)), idle, display_url }
    }

    /// Spawns the task, unless it runs already.
    pub(super) fn start(&self) -> Result<(), Error> {
        let mut state = lock(&self.state);
        let State::Open(task) = &mut *state else { return Err(Error::closed(&self.display_url)) };
        // The lock is released before the spawn, which drops the task at once if the runtime is ending.
        let listen = lock(&self.idle.listen).take();
        if let Some(listen) = listen {
            let listen = ListenTask { listen: Some(listen), idle: Arc::clone(&self.idle) };
            *task = Some(tokio::spawn(listen.run()));
        }
        Ok(())
    }

    /// Resolves when the task is aborted after this call, because its runtime has ended.
    pub(super) fn aborted(&self) -> Notified<'_> {
        self.idle.aborted.notified()
    }

    pub(super) async fn stop(&self) {
        let state = std::mem::replace(&mut *lock(&self.state), State::Closed);
        if let State::Open(Some(task)) = state {
            task.abort();
            let _ = task.await;
        }
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        if let State::Open(Some(task)) = &*lock(&self.state) {
            task.abort();
        }
    }
}

struct ListenTask {
    listen: Option<Box<Listen>>,
    idle: Arc<Idle>,
}

impl ListenTask {
    async fn run(mut self) {
        if let Some(listen) = &mut self.listen {
            listen.run().await;
        }
    }
}

impl Drop for ListenTask {
    /// When the runtime ends, callers on another runtime can spawn the task again.
    fn drop(&mut self) {
        *lock(&self.idle.listen) = self.listen.take();
        self.idle.aborted.notify_waiters();
    }
}

impl Listen {
    /// Listens until the store is closed, and reconnects when the connection is lost.
    async fn run(&mut self) {
        let (mut retry, mut has_connected) = (0, false);
        loop {
            let limit = self.target.sockets().connect_timeout.unwrap_or(CONNECT_TIMEOUT);
            let opened = async { self.target.server(limit).await?.pubsub(limit).await };
            let error = match opened.await {
                Ok(connection) => {
                    has_connected = true;
                    let (sink, stream) = connection.split();
                    let (error, has_subscribed) = self.listen(sink, stream).await;
                    if has_subscribed {
                        retry = 0;
                    }
                    error
                }
                Err(error) => error,
            };
            if retry >= backoff::MAX_RETRIES || !may_recover(&error, has_connected) {
                // The callers that wait now get the error. The loop keeps reconnecting for those that come later.
                tracing::error!(
                    "Cannot reach the Redis result store at {}: {error}",
                    self.target.display_url()
                );
                let error = Error::unavailable(self.target.display_url(), error);
                let error = denial::name(error, |_| format!("SUBSCRIBE {}", self.keys.result("*")));
                self.waiters.notify_all(&Notice::Failed(error));
                retry = 0;
            }
            sleep(backoff::delay(retry)).await;
            retry += 1;
        }
    }

    /// Listens until the connection is lost. Returns the reason, and whether it had subscribed to all
    /// channels.
    async fn listen(&mut self, mut sink: PubSubSink, mut stream: PubSubStream) -> (RedisError, bool) {
        // All tasks that have waiters now are subscribed below, so older changes are not needed.
        while self.changes.try_recv().is_ok() {}
        let waiting = self.waiters.ids();
        let mut has_subscribed = false;
        let (keys, settings, waiters) = (&self.keys, &self.settings, &self.waiters);
        let receive = async {
            while let Some(message) = stream.next().await {
                let Ok(channel) = message.get_channel::<String>() else { continue };
                let Some(id) = keys.task_id(&channel) else { continue };
                match settings.decode(id, message.get_payload_bytes().to_vec()) {
                    Ok(meta) if meta.state.is_ready() => waiters.notify(id, Notice::Ready(Arc::new(meta))),
                    Ok(_) => {}
                    Err(error) => waiters.notify(id, Notice::Failed(error)),
                }
            }
        };
        let (changes, sockets) = (&mut self.changes, self.target.sockets());
        let time = sockets.timeout.unwrap_or(ANSWER_TIMEOUT);
        let subscribe = async {
            subscribe(&mut sink, time, keys, waiters, waiting).await?;
            has_subscribed = true;
            loop {
                let mut batch = Vec::new();
                tokio::select! {
                    count = changes.recv_many(&mut batch, BATCH_SIZE) => {
                        // The channel of changes is closed. This branch then rests, instead of spinning.
                        if count == 0 {
                            std::future::pending::<()>().await;
                        }
                        apply(&mut sink, time, keys, waiters, batch).await?;
                    }
                    () = sleep(sockets.health_check_interval) => within(time, sink.ping::<redis::Value>()).await.map(drop)?,
                }
            }
        };
        let end: RedisResult<()> = tokio::select! {
            () = receive => Err(lost()),
            end = subscribe => end,
        };
        (end.err().unwrap_or_else(lost), has_subscribed)
    }
}

/// Subscribes to the channels of tasks. Then their waiters fetch, in case a result was stored before.
async fn subscribe(
    sink: &mut PubSubSink,
    time: Duration,
    keys: &Keys,
    waiters: &Waiters,
    ids: Vec<String>,
) -> RedisResult<()> {
    for ids in ids.chunks(BATCH_SIZE) {
        let channels: Vec<_> = ids.iter().map(|id| keys.result(id)).collect();
        within(time, sink.subscribe(channels)).await?;
        for id in ids {
            waiters.notify(id, Notice::Check);
        }
    }
    Ok(())
}

/// Subscribes and unsubscribes according to the last change of each task, with few commands.
async fn apply(
    sink: &mut PubSubSink,
    time: Duration,
    keys: &Keys,
    waiters: &Waiters,
    changes: Vec<Change>,
) -> RedisResult<()> {
    let mut wanted = std::collections::HashMap::new();
    for change in changes {
        match change {
            Change::Added(id) => wanted.insert(id, true),
            Change::Removed(id) => wanted.insert(id, false),
        };
    }
    let (added, removed): (Vec<_>, Vec<_>) = wanted.into_iter().partition(|(_, wanted)| *wanted);
    if !removed.is_empty() {
        let channels: Vec<_> = removed.iter().map(|(id, _)| keys.result(id)).collect();
        within(time, sink.unsubscribe(channels)).await?;
    }
    subscribe(sink, time, keys, waiters, added.into_iter().map(|(id, _)| id).collect()).await
}

async fn within<T>(time: Duration, request: impl Future<Output = RedisResult<T>>) -> RedisResult<T> {
    timeout(time, request).await.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "no answer in time"))?
}

fn lost() -> RedisError {
    io::Error::new(io::ErrorKind::ConnectionReset, "connection lost").into()
}
