//! Sends jobs to a child, after a last check whether they are still to run. A *job* is a request as a child gets it,
//! and a *token* is its number.

use std::sync::Arc;
use std::time::Instant;

use celeriac_worker::spool::OUTPUT;
use celeriac_worker::{ExecutorContext, Start};
use chrono::Utc;

use super::job::{ChildId, Token};
use super::main_settler::MainSettler;
use super::state::State;
use crate::host::{HostError, Job};
use crate::task_call::TaskCall;

/// A bit that is added to a token on the child's page. The child then reports the start of that job, as in Celery, but
/// does not wait for its acknowledgement.
const NO_WAIT: Token = 1 << 63;

pub(super) struct JobSender {
    pub parts: Arc<ExecutorContext>,
    pub settler: Arc<MainSettler>,
    /// The messenger may decode JSON for the children, since the app has no decoder of its own.
    pub decodes_json: bool,
}

impl JobSender {
    /// Sends jobs to a child. Those that do not fit into its socket wait again.
    pub(super) fn send(&self, state: &mut State, id: ChildId, tokens: Vec<Token>) {
        let calls: Vec<_> =
            tokens.into_iter().filter_map(|token| Some((token, self.prepare(state, id, token)?))).collect();
        let jobs: Vec<_> =
            calls.iter().map(|(token, call)| Job { token: *token, call: call.as_call() }).collect();
        let Some(child) = state.processes.get(id).cloned() else { return };
        let now = Instant::now();
        // The child measures the memory growth of each job only if task events can report it.
        child.set_measuring(self.parts.events.wants_tasks());
        let is_early = |token: &Token| {
            state.requests.get(*token).is_some_and(|held| !held.request.info.policy.acks_late)
        };
        // The child reports the start of an early task. Unless that is short, it then waits for the acknowledgement.
        // A child that may hold several jobs (`sends_ahead`, in adaptive delivery) does neither for a short task.
        if let Some(first) = jobs.first().map(|job| job.token).filter(is_early) {
            if state.scheduler.may_await_ack(id, first) {
                child.set_unacknowledged(Some(first));
            } else if !state.scheduler.sends_ahead {
                child.set_unacknowledged(Some(first | NO_WAIT));
            }
        }
        // A pool of one process sends one packet at a time, so that taking jobs back cannot change their order.
        let keeps_order = state.scheduler.keeps_order() && !jobs.is_empty();
        let sent = if keeps_order { child.send_packet(&jobs) } else { child.send(&jobs) };
        let count = sent.as_ref().map_or(0, |count| *count).min(jobs.len());
        let rest: Vec<Token> = jobs.iter().skip(count).map(|job| job.token).collect();
        state.processes.sent(id, count);
        match sent {
            Ok(_) => {}
            Err(error @ HostError::TooLarge(token)) => self.reject(state, id, token, &error),
            Err(error) => {
                tracing::error!("Killing child pid:{}, which does not accept jobs: {error}", child.pid());
                state.scheduler.children.retire(id);
                let _ = child.kill();
            }
        }
        // In that pool, jobs that did not fit into the packet wait again, although the socket is not full.
        if keeps_order && count > 0 {
            state.scheduler.requeue(id, &rest);
        } else if !rest.is_empty() {
            state.scheduler.socket_is_full(id, &rest, now);
        }
    }

    /// The call of a job; `None` if the job is not to run any more.
    fn prepare(&self, state: &mut State, id: ChildId, token: Token) -> Option<TaskCall> {
        let forget = |state: &mut State| state.scheduler.finished(id, token, None, Instant::now());
        let Some(held) = state.requests.get(token) else {
            forget(state); // it was cancelled
            return None;
        };
        // Flushes the log up to the line `Task ... received`, so that it precedes the child's lines.
        OUTPUT.catch_up_to(held.logged);
        let info = held.request.info.clone();
        match held.request.check_start(&self.parts.revokes, Utc::now()) {
            Start::Allowed => {}
            // Another worker may have the message by now.
            Start::Unclaimed => {
                state.requests.remove(token);
                forget(state);
                return None;
            }
            Start::Revoked(revocation) => {
                let held = state.requests.remove(token);
                forget(state);
                self.settler.discard_soon(held?, revocation);
                return None;
            }
        }
        let settings = &self.parts.settings;
        let call = TaskCall::new(&info, &settings.hostname, &settings.accept);
        match call.and_then(|call| if self.decodes_json { call.decode_json() } else { Ok(call) }) {
            Ok(call) => Some(call),
            Err(error) => {
                forget(state);
                self.settler.refuse(state.requests.remove(token)?, &error);
                None
            }
        }
    }

    /// Fails a job that is too large for a child. Its message goes to the dead-letter exchange, if there is one.
    fn reject(&self, state: &mut State, id: ChildId, token: Token, error: &dyn std::fmt::Display) {
        state.scheduler.finished(id, token, None, Instant::now());
        if let Some(held) = state.requests.remove(token) {
            self.settler.refuse_past_limit(held, error);
        }
    }
}
