//! A scheduler's or a monitor's Python process, as its messenger sees it (`python/celeriac/client/link.py`).

use std::io;
use std::os::unix::net::UnixStream as StdStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use celeriac_protocol::Value;
use tokio::net::UnixStream;
use tokio::sync::{Mutex, mpsc, watch};
use tokio::time::timeout;

use crate::host::HostError;
use crate::host::link::Link;
use crate::host::marshal::Writer;
use crate::host::process::Process;
use crate::host::stream::{Receiver, split};

/// Python sends the message `pulse` every second. After this long without any message it counts as silent, so that
/// another scheduler can take over.
const PULSE_TIMEOUT: Duration = Duration::from_secs(4);
/// How long Python may take to close the link after the last message.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// `logging.ERROR`.
const ERROR: i64 = 40;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Responding,
    Silent,
    /// Python has asked the messenger to stop.
    Stopping,
    Closed,
}

pub struct AppLink {
    link: Link,
    dropped_lines: AtomicU64,
    state: watch::Sender<State>,
    /// The requests of the app's own scheduler class, which `beat/lease.rs` answers. Python sends one at a time.
    pub(crate) requests: Mutex<mpsc::Receiver<Vec<Value>>>,
}

impl AppLink {
    /// Takes the socket from the parent of this process, and returns the content of its first message too.
    ///
    /// # Errors
    /// When the parent has ended.
    pub async fn open(socket: StdStream) -> Result<(Arc<Self>, Value), HostError> {
        socket.set_nonblocking(true)?;
        let (sender, mut receiver) = split(UnixStream::from_std(socket)?);
        let parent = std::os::unix::process::parent_id().try_into().map_err(io::Error::other)?;
        let parent = Process::watch(parent).ok();
        let start = receiver.receive().await?;
        let (state, (request, requests)) = (watch::Sender::new(State::Responding), mpsc::channel(1));
        let app = Arc::new(AppLink {
            link: Link::new(sender),
            dropped_lines: 0.into(),
            state,
            requests: requests.into(),
        });
        tokio::spawn(app.clone().serve(receiver, parent, request));
        Ok((app, start))
    }

    async fn serve(
        self: Arc<Self>,
        receiver: Receiver,
        parent: Option<Process>,
        requests: mpsc::Sender<Vec<Value>>,
    ) {
        let received = |message| {
            let Value::List(message) = message else { return Err(HostError::Gone) };
            match message.first().and_then(Value::as_str) {
                Some("pulse") => self.log_dropped_lines(),
                Some("stop") => _ = self.state.send_replace(State::Stopping),
                _ => drop(requests.try_send(message)),
            }
            Ok(())
        };
        tokio::select! {
            biased;
            _ = self.link.serve(receiver, parent.as_ref(), received) => {}
            never = self.notice_silence() => never,
        }
        self.state.send_replace(State::Closed);
        self.link.close();
    }

    async fn notice_silence(&self) -> ! {
        loop {
            match timeout(PULSE_TIMEOUT, self.link.heard.notified()).await {
                Ok(()) => self.change(State::Silent, State::Responding),
                Err(_) => self.change(State::Responding, State::Silent),
            }
        }
    }

    fn change(&self, from: State, to: State) {
        self.state.send_if_modified(|state| *state == from && std::mem::replace(state, to) != to);
    }

    /// Sends a message that has no answer.
    pub async fn tell(&self, kind: &str, content: Value) {
        self.link.room().await;
        let _ = self.link.post(message(kind, content));
    }

    /// Passes a line to the app's log. It is dropped and counted if Python is far behind.
    pub fn log(&self, level: i64, text: String) {
        if self.link.is_full() {
            self.dropped_lines.fetch_add(1, Ordering::Relaxed);
        } else {
            self.post_line(level, text);
        }
    }

    fn log_dropped_lines(&self) {
        if !self.link.is_full()
            && let count @ 1.. = self.dropped_lines.swap(0, Ordering::Relaxed)
        {
            self.post_line(ERROR, format!("The log has stalled: {count} lines were dropped"));
        }
    }

    fn post_line(&self, level: i64, text: String) {
        let _ = self.link.post(message("log", Value::List(vec![level.into(), text.into()])));
    }

    /// Asks a question, and waits for the answer.
    ///
    /// # Errors
    /// The exception that Python has raised, or that it has ended.
    pub async fn ask(&self, question: &str, argument: Value) -> Result<Value, String> {
        self.link.room().await;
        let asked = |seq: u64| message("question", Value::List(vec![seq.into(), question.into(), argument]));
        self.link.request(asked).await.map_err(|error| match error {
            HostError::Refused(exception) => exception,
            HostError::Gone => "the app's process has ended".to_owned(),
            error => error.to_string(),
        })
    }

    /// Waits until Python is silent, stops or has ended.
    pub async fn interrupted(&self) {
        let _ = self.state.subscribe().wait_for(|state| *state != State::Responding).await;
    }

    /// Whether Python lives and does not respond.
    pub fn is_silent(&self) -> bool {
        *self.state.borrow() == State::Silent
    }

    /// Waits while Python is silent. Returns false if it stops or has ended.
    pub async fn responds(&self) -> bool {
        let mut state = self.state.subscribe();
        state.wait_for(|state| *state != State::Silent).await.is_ok_and(|state| *state == State::Responding)
    }

    /// Sends the last message, and waits up to `CLOSE_TIMEOUT` for Python to close the link.
    pub async fn finish(&self, kind: &str, content: Value) {
        let mut state = self.state.subscribe();
        let closing = async {
            self.tell(kind, content).await;
            let _ = state.wait_for(|state| *state == State::Closed).await;
        };
        let _ = timeout(CLOSE_TIMEOUT, closing).await;
    }
}

fn message(kind: &str, content: Value) -> Writer {
    let mut writer = Writer::new();
    writer.value(&Value::List(vec![kind.into(), content]));
    writer
}
