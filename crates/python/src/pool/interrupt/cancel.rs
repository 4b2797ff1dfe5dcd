//! Interrupts many tasks at once: when the connection to the broker is lost, and at a cold shutdown. Every kind of pool
//! but threads `ends_tasks`, and only asyncio `is_cooperative`. A *token* is the pool's number for a request.
//!
//! ```text
//! worker               cancel.rs                                             children
//!   │                      │                                                     │
//!   ├─ connection lost ───▶│ late-acknowledged tasks                             │
//!   │                      ├─ SIGTERM, 100 ms later SIGKILL ────────────────────▶│ the process ends with its task
//!   │                      ├─ asyncio: ("cancel", tokens, "revoke") ────────────▶│ the coroutines end
//!   │                      │ the main process stores RETRY                       │
//!   │                      │                                                     │
//!   ├─ cold shutdown ─────▶│ all tasks, again and again until all children       │
//!   │                      │ have exited                                         │
//!   │                      ├─ as above, but early tasks get 3 s until SIGKILL ──▶│ threads are abandoned
//!   │                      ├─ ("exit",) ────────────────────────────────────────▶│
//!   │                      ├─ after 5 s: SIGKILL ───────────────────────────────▶│
//! ```

use std::sync::Arc;
use std::time::{Duration, Instant};

use celeriac_worker::Request;

use super::delivery;
use crate::host::{Answer, AnswerState, Cancel};
use crate::pool::kind::Kind;
use crate::pool::main_settler::MainSettler;
use crate::pool::requests::HeldRequest;
use crate::pool::state::{SharedState, State};
use crate::pool::unfinished::Unfinished;

/// How long the children may take to exit at a cold shutdown before they are killed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an interrupted early task may take to send its retry. If it reaches no outcome, another worker fails it.
const RETRY_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a cold shutdown checks whether the last child has exited.
const CHECK_INTERVAL: Duration = Duration::from_millis(5);

pub(crate) struct Cancellation {
    pub kind: Kind,
    pub settler: Arc<MainSettler>,
}

impl Cancellation {
    /// The connection is lost: ends the tasks that are acknowledged late, since their messages come again.
    pub(crate) fn cancel_late(&self, state: &mut State) {
        if self.kind.ends_tasks() {
            for held in self.cancel_running(state, Request::needs_broker) {
                self.settler.settle_soon(held, Unfinished::Cancelled);
            }
        }
    }

    /// A cold shutdown: ends all tasks, and returns when all children have exited. `turn` lets the pool's
    /// scheduler act on the changed state, and so tell the children to exit.
    pub(crate) async fn cancel_all(&self, shared: &SharedState, turn: impl Fn() + Send + Sync) {
        {
            let mut state = shared.lock();
            state.is_closed = true;
            state.discard_waiting();
        }
        let deadline = Instant::now() + EXIT_TIMEOUT;
        // Repeated, since a child may begin another of its jobs.
        loop {
            let cancelled = {
                let mut state = shared.lock();
                let cancelled = self.cancel_running(&mut state, |_| true);
                state.scheduler.children.resize(0); // only now: a child that is told to exit reads no more messages
                if state.has_ended() {
                    break;
                }
                cancelled
            };
            turn();
            // Threads cannot be stopped, so that pool waits only until each job has either begun or been given back.
            let is_over =
                Instant::now() >= deadline || (!self.kind.ends_tasks() && !shared.lock().requests.has_any());
            if is_over {
                shared.lock().processes.kill_all();
            }
            self.settler.cancelled_at_shutdown(cancelled).await;
            if is_over {
                break;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        // What remains are successes whose results the store has not confirmed, and tasks that have reached no outcome.
        let unconfirmed = shared.lock().unconfirmed.take_all();
        unconfirmed.into_iter().for_each(|(held, answer)| self.settler.give_up_confirming(held, answer));
        let rest = shared.lock().requests.remove_all();
        self.settler.cancelled_at_shutdown(rest.filter(|held| held.is_started)).await;
    }

    /// Whether a child's answer only reflects the cold shutdown: an interrupted task has exited without an outcome of
    /// its own, or a coroutine was cancelled just as it began. Such an answer is ignored, so that
    /// [`cancel_all`](Self::cancel_all) settles the request like the others.
    pub(crate) fn ignores(&self, state: &State, answer: &Answer) -> bool {
        if state.is_closed && state.requests.get(answer.token).is_some_and(|held| held.is_unwinding) {
            return matches!(answer.state, AnswerState::Exit | AnswerState::Internal);
        }
        state.is_closed && self.kind.is_cooperative() && answer.state == AnswerState::Ignore
    }

    /// Interrupts the running tasks for which `is_affected` is true, and returns their requests for the caller to
    /// settle. An early task that may still send a retry is not returned. It stays in the pool, marked as
    /// `is_unwinding`.
    fn cancel_running(&self, state: &mut State, is_affected: impl Fn(&Request) -> bool) -> Vec<HeldRequest> {
        let mut cancelled = Vec::new();
        for id in state.processes.ids() {
            let mut coroutines = Vec::new();
            for token in state.processes.running(id).into_iter().map(|running| running.token) {
                // The job's start may not be noted yet. This notes it, and acknowledges an early task at once (`true`).
                state.started(id, token, true);
                let held = state.requests.get_mut(token);
                let Some(held) = held.filter(|held| !held.is_unwinding && is_affected(&held.request)) else {
                    continue;
                };
                // An early task in a forked process gets time to send a retry, since its message does not come again.
                let may_retry = !held.request.info.policy.acks_late && !self.kind.runs_in_main_process();
                held.is_unwinding = may_retry;
                match self.kind {
                    Kind::Prefork | Kind::Spawn | Kind::Solo => {
                        let timeout = if may_retry { RETRY_TIMEOUT } else { delivery::UNWIND_TIMEOUT };
                        delivery::end_job(state, id, token, timeout);
                        if let Some(process) = state.processes.get_mut(id) {
                            process.is_interrupted = true; // so its exit is expected
                        }
                    }
                    Kind::Asyncio => coroutines.push(token),
                    Kind::Threads => {}
                }
                if !may_retry {
                    cancelled.extend(state.requests.remove(token));
                }
            }
            if self.kind.is_cooperative() {
                // The process gives back the jobs that it has not begun. One that begins at this moment is cancelled, too.
                let waiting = state.scheduler.assigned(id).filter(|token| {
                    let held = state.requests.get(*token);
                    held.is_some_and(|held| !held.is_started && is_affected(&held.request))
                });
                coroutines.extend(waiting);
                let _ = delivery::cancel(state, id, &coroutines, Cancel::Revoke); // if this fails, they run on
            }
        }
        cancelled
    }
}
