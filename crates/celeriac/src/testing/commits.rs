//! Holds what a test's app does in a transaction, until the server says how that has ended.
//!
//! Drivers have no hook that runs after a commit. So a background task asks the server, and so does each call whose answer
//! depends on it.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use celeriac_broker::lock::lock;
use celeriac_broker::{Address, Error};
use celeriac_worker::SendError;
use futures_util::future::BoxFuture;
use tokio::sync::{Notify, watch};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::timeout;

use super::record::Record;
use super::sent::Sent;

/// The first pause between two questions to the server.
const FIRST_PAUSE: Duration = Duration::from_millis(2);

/// Returns those of some transactions that have ended, each with whether it has committed. It blocks the thread.
pub(crate) type Ask = Arc<dyn Fn(Vec<String>) -> Result<Vec<(String, bool)>, Error> + Send + Sync>;

/// What a commit brings about.
pub(crate) struct Effect {
    /// The calls that `action` sends.
    pub sent: Vec<(Sent, Address)>,
    pub action: BoxFuture<'static, Result<(), SendError>>,
}

pub(crate) struct Commits {
    record: Arc<Record>,
    state: Mutex<State>,
    /// The number of committed actions that have not ended.
    unfinished: watch::Sender<usize>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    ask: Option<Ask>,
    /// The effects in their order, with the ids of their transactions.
    open: Vec<(String, Effect)>,
    committed: VecDeque<BoxFuture<'static, Result<(), SendError>>>,
    /// Why an action has failed, which its caller could no longer be told.
    failure: Option<SendError>,
    background: JoinSet<()>,
}

impl Commits {
    pub(super) fn new(record: Arc<Record>) -> Self {
        Commits { record, state: Mutex::default(), unfinished: watch::Sender::new(0), changed: Notify::new() }
    }

    /// Keeps an effect until the transaction with this id ends.
    pub(crate) fn hold(self: &Arc<Self>, ask: Ask, id: String, effect: Effect) {
        let mut state = lock(&self.state);
        if state.ask.replace(ask).is_none() {
            state.background.spawn(self.clone().run());
        }
        state.open.push((id, effect));
        self.changed.notify_one();
    }

    /// Brings about the effect of a transaction whose end nobody can tell.
    pub(crate) async fn apply(&self, effect: Effect) -> Result<(), SendError> {
        self.note(effect).await
    }

    /// Asks the server. Afterwards the record has the calls of all transactions that had committed. It blocks the thread.
    pub(super) fn settle(&self) -> Result<(), Error> {
        let state = lock(&self.state);
        let mut ids = Vec::from_iter(state.open.iter().map(|(id, _)| id.clone()));
        let Some(ask) = state.ask.clone().filter(|_| !ids.is_empty()) else { return Ok(()) };
        drop(state);
        ids.dedup();
        let ended = HashMap::<_, _>::from_iter(ask(ids)?);
        let State { open, committed, .. } = &mut *lock(&self.state);
        for (id, effect) in open.extract_if(.., |(id, _)| ended.contains_key(id)) {
            if ended.get(&id) == Some(&true) {
                self.unfinished.send_modify(|count| *count += 1);
                committed.push_back(self.note(effect));
                self.changed.notify_one();
            }
        }
        Ok(())
    }

    /// Asks the server, and waits until the broker has the calls of all transactions that had committed.
    pub(super) async fn catch_up(self: &Arc<Self>) -> Result<(), Error> {
        self.settle_aside().await?;
        if self.is_behind() {
            let _ = self.unfinished.subscribe().wait_for(|count| *count == 0).await; // `self` has the sender
        }
        Ok(())
    }

    /// The number of calls whose transactions were open when the server was last asked.
    pub(super) fn uncommitted(&self) -> usize {
        lock(&self.state).open.iter().map(|(_, effect)| effect.sent.len()).sum()
    }

    /// Whether the record has calls that the broker lacks.
    pub(super) fn is_behind(&self) -> bool {
        *self.unfinished.borrow() > 0
    }

    pub(super) fn failure(&self) -> Option<String> {
        let state = lock(&self.state);
        state
            .failure
            .as_ref()
            .map(|error| format!("a call of a committed transaction cannot be sent: {error}"))
    }

    /// Ends the background task, and drops the effects. Both refer to the app, which refers to this.
    pub(super) fn close(&self) {
        let state = std::mem::take(&mut *lock(&self.state));
        self.unfinished.send_replace(0);
        drop(state);
    }

    fn note(&self, Effect { sent, action }: Effect) -> BoxFuture<'static, Result<(), SendError>> {
        sent.into_iter().for_each(|(sent, address)| self.record.add(sent, &address));
        action
    }

    /// Settles on another thread. A paused clock stands still meanwhile.
    async fn settle_aside(self: &Arc<Self>) -> Result<(), Error> {
        if lock(&self.state).open.is_empty() {
            return Ok(());
        }
        let commits = self.clone();
        let settled = spawn_blocking(move || commits.settle()).await;
        settled.unwrap_or_else(|error| Err(Error::Lost(error.to_string())))
    }

    /// Runs the committed actions in their order, and asks about the open transactions.
    async fn run(self: Arc<Self>) {
        let next = || lock(&self.state).committed.pop_front();
        let mut pause = FIRST_PAUSE;
        loop {
            while let Some(action) = next() {
                if let Err(error) = action.await {
                    lock(&self.state).failure.get_or_insert(error);
                }
                self.unfinished.send_modify(|count| *count = count.saturating_sub(1));
            }
            if lock(&self.state).open.is_empty() {
                self.changed.notified().await;
                pause = FIRST_PAUSE;
                continue;
            }
            // The pause grows, so that weeks of a paused clock take few questions.
            pause = match timeout(pause, self.changed.notified()).await {
                Ok(()) => FIRST_PAUSE,
                Err(_) => pause + pause / 16,
            };
            if let Err(error) = self.settle_aside().await {
                tracing::warn!("Cannot ask whether a transaction has committed: {error}");
            }
        }
    }
}
