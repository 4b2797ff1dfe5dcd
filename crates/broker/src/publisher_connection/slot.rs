//! Holds the publisher's one connection, and replaces it.
//!
//! All callers share an attempt to connect, which goes on when they give up.
//!
//! A connection is *silent* when it has long received nothing although an answer is due. A proxy may be keeping it open
//! although the broker is gone. But the broker may also be frozen, and would later read both the old messages and their
//! repeats on a new connection. So a silent connection ends only once the broker has answered a new one.

use std::collections::HashSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::{BoxFuture, Either, FutureExt, Shared, ready};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};

use crate::lock::lock;
use crate::{Connection, ConnectionState, Error, Transport};

/// The longest silence before a new connection is tried. RabbitMQ's heartbeats are up to 60 s apart.
const MAX_SILENCE: Duration = Duration::from_secs(100);
/// After a new connection has opened, how long a broker that has just resumed may take to answer the old one too.
const HEAD_START: Duration = Duration::from_secs(2);
/// The least time between the starts of two attempts beside a silent connection.
const PAUSE: Duration = Duration::from_secs(5);

type Opened = Result<Arc<dyn Connection>, Error>;
type Attempt = Shared<BoxFuture<'static, Opened>>;

#[derive(Default)]
pub(super) struct Slot(Mutex<State>);

#[derive(Default)]
struct State {
    connection: Option<Arc<dyn Connection>>,
    /// What this connection has declared. After a reconnect everything is declared again, since it may be gone.
    declared: HashSet<String>,
    attempt: Option<Attempt>,
    attempted_at: Option<Instant>,
    /// Counts the calls of `take`, which closes the slot. An attempt that began before the last one stores no
    /// connection.
    closes: u64,
    max_silence: Option<Duration>,
}

impl Slot {
    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.0)
    }

    /// The state, unless this connection has been replaced.
    fn of(&self, connection: &Arc<dyn Connection>) -> Option<MutexGuard<'_, State>> {
        Some(self.lock())
            .filter(|state| state.connection.as_ref().is_some_and(|own| Arc::ptr_eq(own, connection)))
    }

    /// The current connection, or else the outcome of an attempt to connect. A silent connection is still returned,
    /// while an attempt to replace it starts in the background.
    pub(super) fn connection(
        self: &Arc<Self>,
        transport: &Arc<dyn Transport>,
    ) -> impl Future<Output = Opened> + use<> {
        let mut state = self.lock();
        state.connection.take_if(|connection| connection.state() == ConnectionState::Dead);
        let Some(connection) = state.connection.clone() else {
            return Either::Left(self.attempt(&mut state, transport));
        };
        if state.is_silent() && state.attempted_at.is_none_or(|at| at.elapsed() >= PAUSE) {
            drop(self.attempt(&mut state, transport));
        }
        Either::Right(ready(Ok(connection)))
    }

    /// Joins the running attempt to connect, or starts one. A task drives it, so that it outlives its callers.
    fn attempt(self: &Arc<Self>, state: &mut State, transport: &Arc<dyn Transport>) -> Attempt {
        if let Some(attempt) = &state.attempt {
            return attempt.clone();
        }
        let (slot, transport) = (Arc::downgrade(self), transport.clone());
        let (closes, has_connection) = (state.closes, state.connection.is_some());
        let connecting = async move {
            let opened = transport.connect().await;
            if has_connection && opened.is_ok() {
                sleep(HEAD_START).await;
            }
            let surplus = slot.upgrade().and_then(|slot| slot.lock().finish(closes, opened.as_ref().ok()));
            if let Some(surplus) = surplus {
                surplus.close().await;
            }
            opened
        };
        let attempt = connecting.boxed().shared();
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(attempt.clone());
        }
        state.attempted_at = Some(Instant::now());
        state.attempt.insert(attempt).clone()
    }

    pub(super) fn state(&self) -> ConnectionState {
        self.lock().connection.as_ref().map_or(ConnectionState::Dead, |connection| connection.state())
    }

    pub(super) fn limit_silence(&self, limit: Duration) {
        self.lock().max_silence = Some(limit.min(MAX_SILENCE));
    }

    pub(super) fn is_declared(&self, connection: &Arc<dyn Connection>, key: &str) -> bool {
        self.of(connection).is_some_and(|state| state.declared.contains(key))
    }

    pub(super) fn note_declared(&self, connection: &Arc<dyn Connection>, key: &str) {
        if let Some(mut state) = self.of(connection) {
            state.declared.insert(key.to_owned());
        }
    }

    /// After any error, all is declared again. A lost connection is dropped, unless it says that it still lives, as
    /// when only a channel was lost.
    pub(super) fn note_error(&self, connection: &Arc<dyn Connection>, error: &Error) {
        let Some(mut state) = self.of(connection) else { return };
        state.declared.clear();
        let lives = matches!(connection.state(), ConnectionState::Open | ConnectionState::Blocked);
        state.connection.take_if(|_| matches!(error, Error::Lost(_)) && !lives);
    }

    pub(super) fn take(&self) -> Option<Arc<dyn Connection>> {
        let mut state = self.lock();
        (state.attempt, state.closes) = (None, state.closes + 1);
        state.connection.take()
    }
}

impl State {
    fn is_silent(&self) -> bool {
        self.connection.as_ref().is_some_and(|open| open.silence() >= self.max_silence.unwrap_or(MAX_SILENCE))
    }

    /// Ends an attempt, and returns the connection to close: the new one if the old one has answered meanwhile, and
    /// otherwise the old one. `closes` is the count from the attempt's start.
    fn finish(&mut self, closes: u64, new: Option<&Arc<dyn Connection>>) -> Option<Arc<dyn Connection>> {
        if closes != self.closes {
            return None;
        }
        self.attempt = None;
        let new = new?.clone();
        if self.connection.is_some() && !self.is_silent() {
            return Some(new);
        }
        self.declared.clear();
        self.connection.replace(new).inspect(|old| {
            tracing::warn!(
                "The broker has not answered for {:.0?}: publishing by a new connection",
                old.silence()
            );
        })
    }
}
