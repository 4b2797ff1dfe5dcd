//! Everything that interrupts a running task. A *job* is a task as a child gets it, and a *token* is its number.
//!
//! | interrupt | comes from | what the task sees | what is stored |
//! |---|---|---|---|
//! | soft time limit | a timer of the scheduler | `SoftTimeLimitExceeded`, which it may handle | how the task ends |
//! | hard time limit | a timer of the scheduler | it ends | `FAILURE`, `TimeLimitExceeded` |
//! | revoke with `terminate` | `Executor::terminate` | it ends, as by the signal | `REVOKED` |
//! | connection loss | `Executor::cancel_late` | late-acknowledged tasks end | `RETRY`; the message comes again |
//! | cold shutdown | `Executor::cancel` | all tasks end | `RETRY` for early-acknowledged tasks |
//!
//! To change what happens at a limit, start at [`soft_time_limit`](Interrupts::soft_time_limit) or
//! [`hard_time_limit`](Interrupts::hard_time_limit). The last two rows are in `interrupt/cancel.rs`. How an interrupt gets to
//! the child is in `interrupt/delivery.rs`.
//!
//! # Processes: `prefork`, `spawn`
//!
//! A signal goes to a process, which may run the next job by the time it arrives. So the page that parent and child share
//! says which job the signal is for, and the child's handler ignores it for any other job.
//!
//! ```text
//! scheduler          driver            interrupt.rs                       child (python/celeriac/limits.py)
//!   │                  │                    │                                           │
//!   │ timer is due     │                    │                                           │
//!   ├─ Interrupt ─────▶├─ carry_out ───────▶│ reads the page: does the job run,         │
//!   │                  │                    │ and for long enough?                      │
//!   │◀── interrupt_at ─┼────────────────────┤ no: try again later                       │
//!   │                  │                    │                                           │
//!   │                  │                    │ soft limit                                │
//!   │                  │                    ├─ page: for this job ── SIGUSR1 ──────────▶│ soft(): raises
//!   │                  │                    │                                           │ SoftTimeLimitExceeded
//!   │                  │                    │◀───────────────────── answer of the task ─┤
//!   │                  │                    │                                           │
//!   │                  │                    │ hard limit, after asking for the stack    │
//!   │                  │                    ├─ page: for this job ── SIGTERM ──────────▶│ terminate(): unwinds the
//!   │◀──────── kill_at ┼────────────────────┤ Python stores the failure                 │ task, the process exits
//!   ├─ Kill ──────────▶├─ after 100 ms ─────┼─────────────────────── SIGKILL ──────────▶│
//!   │                  │                    │                                           │
//!   │                  │                    │ revoke                                    │
//!   │                  │                    ├─ page: for this job ── its signal ───────▶│ terminate(), die()
//!   │                  │                    │ Python stores the revoke                  │
//! ```
//!
//! # The main thread: `solo`
//!
//! The main process has to go on. It gets `SIGURG` in place of each of these signals, and its handler raises an exception in
//! the task (`python/celeriac/pools/solo.py`). Nothing is killed, so C code that does not return cannot be interrupted.
//!
//! # Coroutines: `asyncio`
//!
//! All tasks share one process (`is_shared`) and one event loop (`is_cooperative`), so an interrupt is a message that
//! names the jobs.
//!
//! ```text
//! interrupt.rs                                       child (python/celeriac/pools/coroutines.py)
//!   │                                                                 │
//!   ├─ ("cancel", tokens, "soft" | "hard" | "revoke", limit) ────────▶│ cancel(): cancels the coroutines
//!   │                                                                 │ wait(): raises the exception of CANCELLED
//!   │                                                                 │ (limits.py); the tracer stores the result
//!   │◀─ ("done", ...): "failure", or "ignore" for a revoke ───────────┤
//!   │ the main process stores the revoke                              │
//! ```
//!
//! # Greenlets: `gevent`, `eventlet`
//!
//! Greenlets are `Kind::Asyncio`, with the same messages (`python/celeriac/pools/green/pool.py`). A hard limit ends a
//! greenlet together with its tracer, so it is answered by "ignore" like a revoke, and the main process stores it.
//! A greenlet that never yields keeps its process from reading the message. So signals follow as for `solo`, until it answers.
//!
//! # Threads: `threads`
//!
//! A thread cannot be stopped. There are no time limits, a revoke is logged, and a cold shutdown abandons the thread.

pub(super) mod cancel;
mod delivery;

use std::sync::Arc;
use std::time::{Duration, Instant};

use celeriac_protocol::{Value, repr};
use celeriac_worker::{ExecutorContext, RequestInfo, TaskState};

use super::job::{ChildId, Interrupt, Token};
use super::kind::Kind;
use super::main_settler::MainSettler;
use super::requests::HeldRequest;
use super::state::State;
use super::unfinished::Unfinished;
use crate::host::{Answer, AnswerState, Cancel, Signal};
use crate::report::FloatLimits;

/// When to try again to interrupt a job that has not begun, or whose process takes no message.
const RETRY: Duration = Duration::from_millis(5);
/// How long a greenlet has to answer before each signal. The message raises an exception where the greenlet waits,
/// which is safer than a signal, which raises at any line.
const GRACE: Duration = Duration::from_millis(500);
/// The key of a job's stack at its hard limit in `findings`, the details that are added to the event of its end.
const STACK: &str = "stack";

/// Interrupts one job at a time, for its time limits or a revoke.
pub(super) struct Interrupts {
    pub kind: Kind,
    /// Whether the pool is `gevent` or `eventlet`.
    pub is_green: bool,
    /// Tells whether Python would print a time limit as `1.0` or as `1`.
    pub floats: FloatLimits,
    pub parts: Arc<ExecutorContext>,
    pub settler: Arc<MainSettler>,
}

impl Interrupts {
    /// Remote control has revoked a request with `terminate`: asks the scheduler for an interrupt now.
    pub(super) fn revoke(&self, state: &mut State, info: &RequestInfo, signal: i32) {
        if let Some(token) = state.requests.token_of(info) {
            state.scheduler.interrupt_at(token, Interrupt::Terminate(signal), Instant::now());
        }
    }

    /// Interrupts a job of a child. If it has not begun, or has not run for long enough, the scheduler asks again later.
    ///
    /// At the hard limit, the first call only returns the request. The caller fetches its stack, and calls
    /// [`located`](Self::located), which schedules the interrupt again.
    pub(super) fn carry_out(
        &self,
        state: &mut State,
        id: ChildId,
        token: Token,
        interrupt: Interrupt,
    ) -> Option<Arc<RequestInfo>> {
        let info = state.requests.info(token)?;
        state.processes.get(id)?;
        let now = Instant::now();
        let limit = match interrupt {
            Interrupt::SoftLimit => info.policy.soft_time_limit,
            // Celery starts the hard timer when the soft one fires (`celery/concurrency/asynpool.py`), so it is never
            // earlier. That holds only for pools that enforce soft limits, and not for greenlets.
            Interrupt::HardLimit if state.scheduler.has_soft_limits && !self.is_green => {
                info.policy.time_limit.max(info.policy.soft_time_limit)
            }
            Interrupt::HardLimit => info.policy.time_limit,
            Interrupt::Terminate(_) => None,
        };
        let running = state.processes.running_job(id, token);
        let wait = match running {
            Some(running) => {
                limit.and_then(|limit| limit.checked_sub(running.elapsed())).filter(|rest| !rest.is_zero())
            }
            None => Some(limit.unwrap_or(RETRY)),
        };
        if let Some(wait) = wait {
            if running.is_none() && matches!(interrupt, Interrupt::Terminate(_)) {
                state.take_back(id); // empties the child's socket; the revoke is noticed at the next send
            }
            state.scheduler.interrupt_at(token, interrupt, now + wait);
            return None;
        }
        state.started(id, token, /* at_once: no batching of its acknowledgement */ true);
        // A greenlet that has ignored the message of an earlier call gets a signal.
        if self.is_green && interrupt != Interrupt::SoftLimit {
            let held = state.requests.get(token)?;
            let has_ignored_message = if interrupt == Interrupt::HardLimit {
                held.timed_out.is_some()
            } else {
                held.revoked_by.is_some()
            };
            if has_ignored_message {
                let _ = state.processes.get(id)?.signal(Signal::TERM, token); // it may have ended
                self.repeat_for_greenlet(state, token, interrupt);
                return None;
            }
        }
        match interrupt {
            Interrupt::SoftLimit => self.soft_time_limit(state, id, token, &info),
            Interrupt::HardLimit if state.requests.get(token)?.findings.get(STACK).is_none() => {
                return Some(info);
            }
            Interrupt::HardLimit => self.hard_time_limit(state, id, token, &info),
            Interrupt::Terminate(signal) => self.terminate(state, id, token, &info, signal),
        }
        None
    }

    /// Repeats an interrupt until a greenlet answers. The page can name only one job for a signal, so an offset of up
    /// to 500 ms, derived from the token, keeps the signals of different jobs apart.
    fn repeat_for_greenlet(&self, state: &mut State, token: Token, interrupt: Interrupt) {
        if self.is_green {
            let at = Instant::now() + GRACE + Duration::from_millis(token * 7 % 500);
            state.scheduler.interrupt_at(token, interrupt, at);
        }
    }

    /// Records the stack of a job at its hard limit, and schedules the interrupt that ends the job.
    pub(super) fn located(state: &mut State, token: Token, stack: &[String]) {
        if let Some(held) = state.requests.get_mut(token) {
            held.findings
                .insert(STACK, stack.iter().map(|frame| frame.as_str().into()).collect::<Vec<Value>>());
            state.scheduler.interrupt_at(token, Interrupt::HardLimit, Instant::now());
        }
    }

    /// Raises `SoftTimeLimitExceeded` in the task, which may handle it. The task's own answer says how it ended.
    fn soft_time_limit(&self, state: &mut State, id: ChildId, token: Token, info: &RequestInfo) {
        let limit = self.floats.soft(info, info.policy.soft_time_limit.unwrap_or_default());
        if self.kind.is_cooperative()
            && !cancel_coroutine(state, id, token, Interrupt::SoftLimit, Cancel::Soft)
        {
            return;
        }
        tracing::warn!("Soft time limit ({}s) exceeded for {}", repr::value(&limit), info.label());
        if !self.kind.is_shared() {
            delivery::signal(state, id, token, Signal::USR1);
        }
    }

    /// Ends the task, and its process if it has one of its own. The failure is stored as `TimeLimitExceeded`.
    fn hard_time_limit(&self, state: &mut State, id: ChildId, token: Token, info: &RequestInfo) {
        let limit = self.floats.hard(info, info.policy.time_limit.unwrap_or_default());
        if self.kind.is_cooperative()
            && !cancel_coroutine(state, id, token, Interrupt::HardLimit, Cancel::Hard(&limit))
        {
            return;
        }
        tracing::error!("Hard time limit ({}s) exceeded for {}", repr::value(&limit), info.label());
        let stack = state.requests.get(token).and_then(|held| held.findings.get(STACK)?.as_list());
        if let Some(stack @ [_, ..]) = stack {
            let frames: Vec<_> = stack.iter().filter_map(Value::as_str).collect();
            tracing::warn!("{} was at:\n  {}", info.label(), frames.join("\n  "));
        } else if let Some(child) = state.processes.get(id).filter(|child| !child.is_main_process()) {
            // The process has not told its stack, probably because C code holds the GIL. Making it print the stack may
            // crash it, but the task fails anyway.
            let _ = child.show_stacks();
        }
        if !self.kind.is_shared() {
            delivery::end_job(state, id, token, delivery::UNWIND_TIMEOUT);
            self.settle(state, token, Unfinished::TimedOut(limit));
        } else if let Some(held) = state.requests.get_mut(token) {
            held.timed_out = Some(Box::new(limit)); // settled by its answer, see `interrupted`
            // In Celery, a greenlet that does not yield can still succeed, so only adaptive delivery sends signals.
            if self.parts.app.policy.is_adaptive {
                self.repeat_for_greenlet(state, token, Interrupt::HardLimit);
            }
        }
    }

    /// Ends the task by the signal of a revoke. It is stored as `REVOKED`.
    fn terminate(&self, state: &mut State, id: ChildId, token: Token, info: &Arc<RequestInfo>, signal: i32) {
        match self.kind {
            Kind::Prefork | Kind::Spawn | Kind::Solo => {
                delivery::signal(state, id, token, Signal::from_named_raw(signal).unwrap_or(Signal::TERM));
                info.count(TaskState::Revoked, &self.parts.counters);
                if signal == Signal::USR1.as_raw() {
                    // The task sees its soft time limit and answers by itself, as with Celery.
                    self.settler.announce_revoked(info, signal);
                } else {
                    self.settle(state, token, Unfinished::Terminated(signal));
                }
            }
            Kind::Asyncio => {
                let interrupt = Interrupt::Terminate(signal);
                if cancel_coroutine(state, id, token, interrupt, Cancel::Revoke)
                    && let Some(held) = state.requests.get_mut(token)
                {
                    held.revoked_by = Some(signal); // settled by its answer, see `interrupted`
                    self.repeat_for_greenlet(state, token, interrupt);
                }
            }
            Kind::Threads => {
                tracing::warn!("{} keeps running: a thread cannot be terminated", info.label());
            }
        }
    }

    /// Whether this answer is that of a coroutine which a revoke or its hard limit has ended. The main process stores that.
    pub(super) fn interrupted(&self, held: &HeldRequest, answer: &Answer) -> Option<Unfinished> {
        if answer.state != AnswerState::Ignore {
            return None;
        }
        let Some(signal) = held.revoked_by else {
            return held.timed_out.as_deref().cloned().map(Unfinished::TimedOut);
        };
        held.request.info.count(TaskState::Revoked, &self.parts.counters);
        Some(Unfinished::Terminated(signal))
    }

    fn settle(&self, state: &mut State, token: Token, why: Unfinished) {
        if let Some(held) = state.requests.remove(token) {
            self.settler.settle_soon(held, why);
        }
    }
}

/// Cancels a coroutine, or tries again later and returns false if its process takes no message at the moment.
fn cancel_coroutine(
    state: &mut State,
    id: ChildId,
    token: Token,
    interrupt: Interrupt,
    how: Cancel<'_>,
) -> bool {
    let is_sent = delivery::cancel(state, id, &[token], how);
    if !is_sent {
        state.scheduler.interrupt_at(token, interrupt, Instant::now() + RETRY);
    }
    is_sent
}
