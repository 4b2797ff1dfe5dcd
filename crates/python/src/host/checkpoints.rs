//! Tells resumable tasks whether they should stop (`python/celeriac/resumable/workers.py`).
//!
//! Each question has a connection of its own, so that any thread or greenlet can ask. It is a line of JSON: the task's
//! id, how many seconds it has run, and whether this run has stored progress. The answer is `handover`, `revoked`, or
//! nothing if the task may continue. A line with only an id and a text is no question, but a warning that is sent to
//! monitors.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use celeriac_protocol::Value;
use celeriac_worker::Consumer;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;

use super::listener::Listener;

const MAX_QUESTION: u64 = 1 << 20;

pub(crate) struct Checkpoints {
    consumer: Arc<OnceLock<Weak<Consumer>>>,
    _listener: Option<Listener>,
}

impl Checkpoints {
    /// Opens the socket, and also returns its address, which Python gets at its start. If that fails, the address is
    /// null, and tasks stop as they do on Celery's worker.
    pub(super) fn listen() -> (Self, Value) {
        let consumer = Arc::<OnceLock<Weak<Consumer>>>::default();
        let asked = consumer.clone();
        let listener = Listener::bind("checkpoints", move |socket| answer(socket, asked.get().cloned())).ok();
        let address = listener.as_ref().map(|listener| &*listener.address).into();
        (Checkpoints { consumer, _listener: listener }, address)
    }

    /// Supplies the consumer once the worker has started. Questions get no answer until then.
    pub(crate) fn bind(&self, consumer: &Arc<Consumer>) {
        self.consumer.get_or_init(|| Arc::downgrade(consumer));
    }
}

async fn answer(mut socket: UnixStream, consumer: Option<Weak<Consumer>>) -> Option<()> {
    let mut line = String::new();
    BufReader::new((&mut socket).take(MAX_QUESTION)).read_line(&mut line).await.ok()?;
    let consumer = consumer?.upgrade()?;
    if let Ok((id, text)) = serde_json::from_str::<(String, String)>(&line) {
        consumer.warn_of(&id, &text);
        return None;
    }
    let (id, seconds, has_progress): (String, f64, bool) = serde_json::from_str(&line).ok()?;
    let stop = consumer.at_checkpoint(&id, Duration::try_from_secs_f64(seconds).ok()?, has_progress)?;
    socket.write_all(stop.as_bytes()).await.ok()
}
