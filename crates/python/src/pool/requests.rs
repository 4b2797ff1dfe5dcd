//! The requests that the pool holds until they are settled. A *job* is a request as a child gets it, and a *token* is
//! its number.

use std::collections::BTreeMap;
use std::sync::Arc;

use celeriac_protocol::{Map, Value};
use celeriac_worker::spool::{OUTPUT, Position};
use celeriac_worker::{ExecutorContext, Request, RequestInfo, Stage};
use tokio::sync::watch;

use super::job::{Job, Token};
use super::settle;

/// Requests that wait or run, by the tokens of their jobs.
pub(crate) struct Requests {
    parts: Arc<ExecutorContext>,
    held: BTreeMap<Token, HeldRequest>,
    last: Token,
    load: watch::Sender<usize>,
}

/// A request that the pool has to settle.
pub(crate) struct HeldRequest {
    pub request: Box<Request>,
    pub is_started: bool,
    /// A cold shutdown has interrupted it, and gives it time to reach an outcome, such as a retry.
    pub is_unwinding: bool,
    /// It runs as a coroutine and was revoked with this signal.
    pub revoked_by: Option<i32>,
    /// It runs as a coroutine and was interrupted at this hard time limit, which is an int or a float as in the app.
    pub timed_out: Option<Box<Value>>,
    /// Details for the field `celeriac` of its last event, such as its memory `growth` and `stack` at the hard limit.
    pub findings: Map,
    /// The position of the log when the pool got it. The log is flushed up to there before a child gets the job, so
    /// that `Task ... received` precedes the child's lines.
    pub logged: Position,
    _load: LoadGuard,
}

/// Counts a request until it is settled.
struct LoadGuard(watch::Sender<usize>);

impl Requests {
    pub(crate) fn new(parts: Arc<ExecutorContext>) -> Self {
        Requests { parts, held: BTreeMap::new(), last: 0, load: watch::Sender::new(0) }
    }

    /// Counts a request until it is dropped.
    pub(crate) fn hold(&self, request: Box<Request>) -> HeldRequest {
        change_load(&self.load, 1);
        HeldRequest {
            request,
            is_started: false,
            is_unwinding: false,
            revoked_by: None,
            timed_out: None,
            findings: Map::new(),
            logged: OUTPUT.position(),
            _load: LoadGuard(self.load.clone()),
        }
    }

    /// How many requests are not settled. The receiver is notified only when that becomes 0.
    pub(crate) fn load(&self) -> watch::Receiver<usize> {
        self.load.subscribe()
    }

    /// Gives a request a new token and a job, and clears what an earlier job of it may have left.
    pub(crate) fn insert(&mut self, mut held: HeldRequest) -> (Token, Job) {
        (held.is_started, held.findings) = (false, Map::new());
        let info = &held.request.info;
        let job = Job {
            name: info.task.name.as_str().into(),
            soft_limit: info.policy.soft_time_limit,
            hard_limit: info.policy.time_limit,
        };
        self.last += 1;
        self.held.insert(self.last, held);
        (self.last, job)
    }

    pub(crate) fn get(&self, token: Token) -> Option<&HeldRequest> {
        self.held.get(&token)
    }

    pub(crate) fn get_mut(&mut self, token: Token) -> Option<&mut HeldRequest> {
        self.held.get_mut(&token)
    }

    /// Removes a request, which the caller settles. One that is dropped comes again.
    pub(crate) fn remove(&mut self, token: Token) -> Option<HeldRequest> {
        self.held.remove(&token)
    }

    pub(crate) fn remove_all(&mut self) -> impl Iterator<Item = HeldRequest> + use<> {
        std::mem::take(&mut self.held).into_values()
    }

    pub(crate) fn info(&self, token: Token) -> Option<Arc<RequestInfo>> {
        self.held.get(&token).map(|held| held.request.info.clone())
    }

    pub(crate) fn token_of(&self, info: &RequestInfo) -> Option<Token> {
        let is_same = |held: &HeldRequest| std::ptr::eq(&*held.request.info, info);
        self.held.iter().find(|(_, held)| is_same(held)).map(|(token, _)| *token)
    }

    pub(crate) fn has_any(&self) -> bool {
        !self.held.is_empty()
    }

    pub(crate) fn is_running(&self, id: &str) -> bool {
        let is_it = |info: &RequestInfo| info.headers.id == id && info.progress.stage() == Stage::Active;
        self.held.values().any(|held| is_it(&held.request.info))
    }

    /// A process has started a request: tells monitors, and acknowledges it unless it is acknowledged late. `at_once` sends
    /// the acknowledgement without waiting for others.
    pub(crate) fn started(&mut self, token: Token, pid: u32, at_once: bool) {
        if let Some(held) = self.held.get_mut(&token).filter(|held| !held.is_started) {
            held.is_started = true;
            settle::start(&self.parts, &mut held.request, pid, at_once);
        }
    }
}

impl Drop for LoadGuard {
    fn drop(&mut self) {
        change_load(&self.0, -1);
    }
}

/// Wakes the receivers only at 0, since they wait for nothing else.
fn change_load(load: &watch::Sender<usize>, change: isize) {
    load.send_if_modified(|load| {
        *load = load.saturating_add_signed(change);
        *load == 0
    });
}
