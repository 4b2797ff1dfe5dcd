//! The service: a process that does for the parent what only Python can do. It answers requests in order.

mod calls;
mod messages;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use celeriac_protocol::{EncodedBody, Map, Value};
use tokio::net::UnixStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

pub use self::calls::CallHandler;
pub use self::messages::{About, Action, Lost};
use super::call::Call;
use super::error::HostError;
use super::marshal::Writer;
use super::message::{parts, unexpected, unsigned};
use super::stream::{Receiver, Sender, split};

/// The most requests without an answer, and also the most messages that have not been sent.
const QUEUE_SIZE: usize = 256;

type Answer = Result<Value, HostError>;

/// A request without an answer. It counts until it is answered, even if nobody waits any more.
type Pending = (oneshot::Sender<Answer>, OwnedSemaphorePermit);

/// The service. When this is dropped, the process exits after it has done what it was asked.
///
/// It handles one request at a time. An app may make it hang, so callers need a timeout, after which they start another
/// service.
#[derive(Debug)]
pub struct Service {
    outbox: mpsc::Sender<Vec<u8>>,
    requests: Arc<Requests>,
    room: Arc<Semaphore>,
    /// The socket of its calls, until a handler answers them.
    calls: Mutex<Option<UnixStream>>,
}

#[derive(Debug, Default)]
struct Requests(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    last: u64,
    open: HashMap<u64, Pending>,
}

impl Service {
    /// Starts the communication, which needs a runtime.
    pub(super) fn new(stream: UnixStream, calls: UnixStream) -> Self {
        let (sender, receiver) = split(stream);
        let (outbox, messages) = mpsc::channel(QUEUE_SIZE);
        let requests = Arc::new(Requests::default());
        tokio::spawn(communicate(sender, receiver, messages, requests.clone()));
        Service {
            outbox,
            requests,
            room: Arc::new(Semaphore::new(QUEUE_SIZE)),
            calls: Mutex::new(Some(calls)),
        }
    }

    /// Answers the calls of the service from now on. Only the first handler counts.
    pub(crate) fn set_call_handler(&self, handler: &Arc<dyn CallHandler>) {
        if let Some(stream) = self.calls.lock().unwrap_or_else(PoisonError::into_inner).take() {
            tokio::spawn(calls::serve(stream, handler.clone()));
        }
    }

    /// Carries out a phase of the app's bootsteps.
    pub(crate) async fn steps(&self, phase: &str, arguments: &Map) -> Answer {
        self.ask(|seq| messages::steps(seq, phase, arguments)).await
    }

    /// Sends one of the app's signals. Waits while the queue is full, but not until the receivers have run.
    ///
    /// # Errors
    /// [`HostError::Gone`]; [`HostError::Marshal`] when it is too large.
    pub async fn signal(
        &self,
        name: &str,
        arguments: &Map,
        about: Option<About<'_>>,
    ) -> Result<(), HostError> {
        self.send(messages::signal(name, arguments, about)).await
    }

    /// Passes a record to the app's logging. `level` is Python's number, `data` is that of Celery's own record, and `created` is
    /// in seconds since 1970.
    ///
    /// # Errors
    /// As [`signal`](Service::signal).
    pub async fn log(
        &self,
        level: u8,
        logger: &str,
        text: &str,
        data: &Map,
        created: f64,
    ) -> Result<(), HostError> {
        self.send(messages::log(level, logger, text, data, created)).await
    }

    /// Does what Celery's worker does for a task that its child could not finish. Returns what the parent has to do, in order.
    ///
    /// # Errors
    /// [`HostError::Refused`] when it failed; [`HostError::Gone`], after which nobody knows whether it was done.
    pub async fn lost(&self, call: &Call<'_>, why: Lost<'_>) -> Result<Vec<Action>, HostError> {
        let actions = self.ask(|seq| messages::lost(seq, call, why)).await?;
        messages::actions(&actions).ok_or_else(|| unexpected(&actions))
    }

    /// Runs a remote control command and returns its reply.
    ///
    /// # Errors
    /// As [`lost`](Service::lost).
    pub async fn control(&self, name: &str, arguments: &Map) -> Result<Value, HostError> {
        self.ask(|seq| messages::control(seq, name, arguments)).await
    }

    /// Decodes a control message with the app's serializers, and returns it as JSON.
    ///
    /// # Errors
    /// As [`lost`](Service::lost).
    pub async fn decode(&self, body: &EncodedBody) -> Result<EncodedBody, HostError> {
        self.recoded(|seq| messages::decode(seq, body)).await
    }

    /// Encodes a control message, which is JSON, with the app's `task_serializer`.
    ///
    /// # Errors
    /// As [`lost`](Service::lost).
    pub async fn encode(&self, json: &EncodedBody) -> Result<EncodedBody, HostError> {
        self.recoded(|seq| messages::encode(seq, &json.data)).await
    }

    /// Writes these revoked ids to Celery's own statedb.
    ///
    /// # Errors
    /// As [`lost`](Service::lost).
    pub async fn keep_revoked(&self, path: &str, ids: &[String]) -> Result<(), HostError> {
        self.ask(|seq| messages::keep_revoked(seq, path, ids)).await.map(drop)
    }

    /// Returns when the process has ended.
    pub async fn ended(&self) {
        self.outbox.closed().await;
    }

    async fn recoded(&self, message: impl FnOnce(u64) -> Writer) -> Result<EncodedBody, HostError> {
        let answer = self.ask(message).await?;
        messages::encoded(&answer).ok_or_else(|| unexpected(&answer))
    }

    async fn send(&self, message: Writer) -> Result<(), HostError> {
        self.outbox.send(message.finish()?).await.map_err(|_| HostError::Gone)
    }

    async fn ask(&self, message: impl FnOnce(u64) -> Writer) -> Answer {
        // The semaphore is never closed.
        let permit = self.room.clone().acquire_owned().await.map_err(|_| HostError::Gone)?;
        let slot = self.outbox.reserve().await.map_err(|_| HostError::Gone)?;
        let (reply, answer) = oneshot::channel();
        let seq = self.requests.open(reply, permit);
        match message(seq).finish() {
            Ok(message) => slot.send(message),
            Err(error) => self.requests.close(seq, Err(error.into())),
        }
        answer.await.map_err(|_| HostError::Gone)?
    }
}

impl Requests {
    fn open(&self, reply: oneshot::Sender<Answer>, permit: OwnedSemaphorePermit) -> u64 {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        state.last += 1;
        let seq = state.last;
        state.open.insert(seq, (reply, permit));
        seq
    }

    fn close(&self, seq: u64, answer: Answer) {
        let pending = self.0.lock().unwrap_or_else(PoisonError::into_inner).open.remove(&seq);
        if let Some((reply, _)) = pending {
            let _ = reply.send(answer);
        }
    }

    fn close_all(&self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).open.clear();
    }
}

/// Sends and receives at the same time, since the service may be able to do only one of the two.
async fn communicate(
    sender: Sender,
    receiver: Receiver,
    mut messages: mpsc::Receiver<Vec<u8>>,
    requests: Arc<Requests>,
) {
    let ended = tokio::select! {
        sent = send_all(sender, &mut messages) => sent,
        received = receive_all(receiver, &requests) => received,
    };
    match ended {
        Ok(()) | Err(HostError::Gone) => {}
        Err(error) => tracing::error!("the service is given up: {error}"),
    }
    // In this order, so that no request is added in between.
    drop(messages);
    requests.close_all();
}

async fn send_all(sender: Sender, messages: &mut mpsc::Receiver<Vec<u8>>) -> Result<(), HostError> {
    while let Some(message) = messages.recv().await {
        sender.send(&message, &[]).await?;
    }
    Ok(())
}

async fn receive_all(mut receiver: Receiver, requests: &Requests) -> Result<(), HostError> {
    loop {
        let message = receiver.receive().await?;
        match parts(&message) {
            Some(("answer", [seq, Value::Bool(ok), value])) => {
                let answer = match (ok, value) {
                    (true, value) => Ok(value.clone()),
                    (false, value) => Err(HostError::Refused(value.as_str().unwrap_or_default().to_owned())),
                };
                requests.close(unsigned(seq).ok_or_else(|| unexpected(&message))?, answer);
            }
            _ => return Err(unexpected(&message)),
        }
    }
}
