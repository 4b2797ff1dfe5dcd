//! The task of a connection, and what it shares with the callers.
//!
//! The task writes the callers' frames, or a heartbeat when there are none, and passes the broker's frames to [`State`]. It
//! ends when either side has closed the connection, the socket fails, or nothing arrives for two heartbeat intervals.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use celeriac_broker::Error;
use celeriac_broker::lock::lock;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

use super::handshake::Terms;
use super::state::{State, read_close};
use crate::wire::frame::{Frame, HEARTBEAT, METHOD, Reader, invalid};
use crate::wire::method::{
    CONNECTION_BLOCKED, CONNECTION_CLOSE, CONNECTION_CLOSE_OK, CONNECTION_UNBLOCKED, Method,
};

/// The bytes of one read.
const READ: usize = 16 << 10;
/// The capacity in bytes that an empty buffer keeps, and the size of the largest single write.
const KEPT: usize = 64 << 10;
/// How long the answer to the broker's `connection.close` may take to leave.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the broker may take to answer our `connection.close`. During a memory or disk alarm, it never reads that
/// but goes on sending heartbeats.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

const LOST: &str = "the broker closed the connection or does not answer";
pub(crate) const ALARM_ADVICE: &str =
    "Check RabbitMQ for a memory or disk alarm (`rabbitmq-diagnostics alarms`)";

pub(super) struct Shared {
    pub terms: Terms,
    state: Mutex<State>,
    has_output: Notify,
    /// Wakes waiting publishers when the task has taken the output, or the connection is unblocked or has ended.
    pub has_room: Notify,
    pub is_blocked: watch::Sender<bool>,
    /// Why the connection has ended. The task may still send the last frames.
    pub ended: watch::Sender<Option<Error>>,
    /// Whether the task has ended too, which closes the socket.
    pub is_finished: watch::Sender<bool>,
}

impl Shared {
    pub(super) fn new(terms: Terms) -> Self {
        let (state, has_output, has_room, is_blocked, ended, is_finished) = Default::default();
        Shared { terms, state, has_output, has_room, is_blocked, ended, is_finished }
    }

    /// Changes the state under its lock, and wakes the task if there are new frames to write.
    pub(super) fn with<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = lock(&self.state);
        let (was_empty, outcome) = (state.output.is_empty(), change(&mut state));
        if was_empty && !state.output.is_empty() {
            self.has_output.notify_one();
        }
        outcome
    }

    /// Marks the connection as ended, unless it is already, and fails all channels. `last` is the final frame to send.
    pub(super) fn end(&self, reason: Error, last: Option<Method>) {
        self.with(|state| {
            if self.ended.borrow().is_none() {
                self.ended.send_replace(Some(reason.clone()));
                last.inspect(|last| state.send(/* channel */ 0, last));
                state.end(&reason);
            }
        });
        self.has_room.notify_waiters();
    }
}

pub(super) fn closed() -> Error {
    Error::Lost("the connection was closed".to_owned())
}

fn lost() -> Error {
    Error::Lost(LOST.to_owned())
}

/// Ends the connection also if the runtime drops its task.
struct Running(Arc<Shared>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.end(lost(), None);
        self.0.is_finished.send_replace(true);
    }
}

/// The task of a connection. `unread` has the bytes that the handshake has read beyond its last frame.
pub(super) fn run(
    shared: Arc<Shared>,
    stream: impl AsyncRead + AsyncWrite,
    unread: Vec<u8>,
) -> impl Future<Output = ()> {
    // The guard is created outside the future, so that it also acts if the future is never polled.
    let running = Running(shared);
    async move {
        let running = running;
        let (shared, (input, mut output)) = (&*running.0, tokio::io::split(stream));
        let mut reading = std::pin::pin!(read(shared, input, unread));
        let given_up = async {
            drop(shared.ended.subscribe().wait_for(Option::is_some).await);
            tokio::time::sleep(CLOSE_TIMEOUT).await;
        };
        let ended = tokio::select! {
            biased;
            // Writing ends only by an error. The broker's reason for that may still wait in the socket.
            _ = write(shared, &mut output) => timeout(FLUSH_TIMEOUT, &mut reading).await.unwrap_or_else(|_| Err(lost())),
            ended = &mut reading => ended,
            () = given_up => return,
        };
        if let Err(error) = ended {
            return shared.end(error, None);
        }
        // The close was orderly, so the remaining frames leave, such as the answer to the broker's close.
        let rest = shared.with(|state| std::mem::take(&mut state.output));
        let _ = timeout(FLUSH_TIMEOUT, async { output.write_all(&rest).await.and(output.shutdown().await) })
            .await;
    }
}

/// Writes the callers' frames as they come, and a heartbeat after half an interval without any.
async fn write(shared: &Shared, mut output: impl AsyncWrite + Unpin) -> std::io::Result<!> {
    let (mut bytes, pause) =
        (Vec::new(), shared.terms.heartbeat.map_or(Duration::MAX, |interval| interval / 2));
    loop {
        let is_idle = timeout(pause, shared.has_output.notified()).await.is_err();
        shared.with(|state| std::mem::swap(&mut state.output, &mut bytes));
        shared.has_room.notify_waiters();
        if is_idle {
            Frame { kind: HEARTBEAT, channel: 0, payload: &[] }.write(&mut bytes);
        }
        for part in bytes.chunks(KEPT) {
            output.write_all(part).await?;
            if part.len() == KEPT {
                // The broker cannot answer while a large message is still on its way, so its silence counts anew.
                shared.with(|state| state.awaited_since = Some(Instant::now()));
            }
        }
        output.flush().await?;
        bytes.clear();
        bytes.shrink_to(KEPT);
    }
}

/// Returns when either side has closed the connection in order.
async fn read(shared: &Shared, mut input: impl AsyncRead + Unpin, mut unread: Vec<u8>) -> Result<(), Error> {
    loop {
        let mut used = 0;
        while let Some(frame) = Frame::read(&unread[used..])? {
            used += frame.size();
            if frame.channel != 0 {
                shared.with(|state| state.receive(&frame)).ok_or_else(invalid)?;
            } else if frame.kind == METHOD
                && receive_method(shared, Reader(frame.payload)).ok_or_else(invalid)?
            {
                return Ok(());
            }
        }
        unread.drain(..used);
        if unread.is_empty() {
            unread.shrink_to(KEPT);
        }
        unread.reserve(READ);
        // One long wait could pass entirely while this process is frozen. A second wait gives the broker a real chance.
        let interval = shared.terms.heartbeat.unwrap_or(Duration::MAX);
        let mut count = timeout(interval, input.read_buf(&mut unread)).await;
        if count.is_err() {
            count = timeout(interval, input.read_buf(&mut unread)).await;
        }
        match count {
            Ok(Ok(1..)) => shared.with(|state| state.awaited_since = None),
            Ok(Ok(0)) => return Err(lost()),
            Ok(Err(error)) => return Err(Error::Lost(format!("{LOST}: {error}"))),
            Err(_) => return Err(Error::Lost(format!("{LOST}: too many heartbeats missed"))),
        }
    }
}

/// Handles a method of the connection itself, and returns whether it ends the connection. `None` if it is invalid.
fn receive_method(shared: &Shared, mut method: Reader<'_>) -> Option<bool> {
    let id = (method.u16()?, method.u16()?);
    match id {
        CONNECTION_CLOSE => {
            let (_, text) = read_close(&mut method)?;
            shared.end(Error::Lost(text), Some(Method::answer_to(id)));
        }
        CONNECTION_BLOCKED if !shared.is_blocked.send_replace(true) => {
            let reason = method.short()?;
            tracing::warn!("The broker blocks publishing: {}. {ALARM_ADVICE}", reason.escape_debug());
        }
        CONNECTION_UNBLOCKED if shared.is_blocked.send_replace(false) => {
            tracing::info!("The broker accepts messages again");
            shared.has_room.notify_waiters();
        }
        _ => {}
    }
    Some(matches!(id, CONNECTION_CLOSE | CONNECTION_CLOSE_OK))
}
