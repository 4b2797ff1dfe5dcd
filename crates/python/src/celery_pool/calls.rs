//! Answers the calls by which Celery's request reports the start, the settlement and the end of a task.
//! That request runs in the main process, in one of Celery's own pools, and names its task by a number, the *token*.

use std::sync::Arc;

use celeriac_protocol::{Map, Value};
use celeriac_worker::{Outcome, RequestInfo, Revocation, Settlement, Stage, TaskState};

use super::{CeleryPool, State};
use crate::pool::{Token, Unfinished};

/// What one of Python's calls does with a request.
type Change = fn(&CeleryPool, &mut State, Token, &Map);

impl CeleryPool {
    pub(super) fn answer_calls(self: &Arc<Self>) {
        let calls: [(_, Change); 7] = [
            ("task_started", Self::started),
            ("task_ack", Self::acknowledged),
            ("task_reject", Self::rejected),
            ("task_unreadable", Self::unreadable),
            ("task_stopped", Self::stopped),
            ("task_finished", Self::finished),
            ("tracer_failed", Self::tracer_failed),
        ];
        for (name, change) in calls {
            let pool = Arc::downgrade(self);
            self.main.on_call(name, move |arguments| {
                pool.upgrade().ok_or("the worker has ended")?.call(change, arguments)
            });
        }
        // The app has added a task with a strategy of its own while the worker runs.
        let weak = Arc::downgrade(self);
        self.main.on_call("own_strategy", move |arguments| {
            let task = arguments.get("task").and_then(Value::to_name);
            weak.upgrade().ok_or("the worker has ended")?.lock().own_strategies.extend(task);
            Ok(Value::Null)
        });
    }

    fn call(&self, change: Change, arguments: &Map) -> Result<Value, String> {
        let token = arguments.get("token").and_then(Value::as_i64).and_then(|token| token.try_into().ok());
        let mut state = self.lock();
        change(self, &mut state, token.ok_or("the token is missing")?, arguments);
        self.fill_slots(&mut state);
        Ok(Value::Null)
    }

    fn started(&self, state: &mut State, token: Token, arguments: &Map) {
        let Some(held) = state.requests.get(token) else { return };
        let pid = arguments.get("pid").and_then(Value::as_i64).and_then(|pid| pid.try_into().ok());
        held.request.count_start(pid.unwrap_or(self.main.pid()), &self.parts.counters);
        state.slots.insert(token);
    }

    /// Celery acknowledges a task. For a running task, the acknowledgement is postponed until `finished` if it is an
    /// early task in a pool like `solo` (`is_ack_postponed`, which also sets `acks_late`), or a late task whose failure
    /// may have to be kept or whose writes still wait.
    fn acknowledged(&self, state: &mut State, token: Token, _: &Map) {
        let info = state.requests.info(token);
        let waits = |info: &RequestInfo| {
            let may_write = self.parts.app.config.celeriac_keep_failed
                || self.main.writer().has_writes_of(&info.headers.id);
            info.policy.is_ack_postponed || info.policy.acks_late && may_write
        };
        if info.is_some_and(|info| waits(&info) && info.progress.stage() == Stage::Active) {
            state.postponed.insert(token);
        } else {
            self.settle(state, token, Settlement::AckNow);
        }
    }

    fn rejected(&self, state: &mut State, token: Token, arguments: &Map) {
        let requeue = arguments.get("requeue").is_some_and(Value::is_true);
        self.settle(state, token, Settlement::refusal(requeue));
        if requeue && state.requests.get(token).is_some() {
            state.requeued.insert(token);
        }
    }

    /// The strategy could not decode the message, or has refused it.
    fn unreadable(&self, state: &mut State, token: Token, arguments: &Map) {
        state.slots.remove(&token);
        if let Some(held) = state.requests.remove(token) {
            let reason = arguments.get("reason").and_then(Value::as_str).unwrap_or_default();
            self.settler.refuse_unreadable(held, &reason);
        }
    }

    /// Frees the slot of a task that has ended. The rest happens in the background: it waits for the task's *writes*
    /// (results and messages that a server could not take yet), counts the outcome, keeps the message of a final
    /// failure for `celeriac failed`, and sends a postponed acknowledgement.
    fn finished(&self, state: &mut State, token: Token, arguments: &Map) {
        state.slots.remove(&token);
        let (is_ack_due, is_final) = (state.postponed.remove(&token), !state.requeued.remove(&token));
        let Some(held) = state.requests.remove(token) else { return };
        if held.request.info.progress.stage() != Stage::Active {
            return; // it has not started, and dropping it returns it to its queue
        }
        let counted_as = match arguments.get("outcome").and_then(Value::as_str) {
            Some("succeeded") => TaskState::Succeeded,
            Some("retried") => TaskState::Retried,
            Some("rejected") => TaskState::Rejected,
            Some("revoked") => TaskState::Revoked,
            _ => TaskState::Failed,
        };
        let has_failed = matches!(counted_as, TaskState::Failed);
        let exception = arguments.get("exception").and_then(Value::as_str).unwrap_or_default().to_owned();
        let (parts, settler) = (self.parts.clone(), self.settler.clone());
        let writes = settler.writes_of(&held);
        self.before_idle(async move {
            let mut held = match writes {
                Some(writes) => settler.after_writes(held, writes, has_failed).await?,
                None => held,
            };
            let info = held.request.info.clone();
            // Celery rejects a task whose retry it cannot send. `doubt` lets a redelivery of it run again.
            if matches!(counted_as, TaskState::Rejected) {
                info.progress.doubt();
            }
            info.count(counted_as, &parts.counters);
            // A requeued failure is not final. `keep_failed` (`""`: no traceback) is false if a shutdown cancels it.
            let may_acknowledge = !(has_failed && is_final) || parts.keep_failed(&info, &exception, "").await;
            if is_ack_due && may_acknowledge {
                held.request.end(Outcome::DecidedByCelery(Settlement::AckNow), &parts.events);
            }
            Some(())
        });
    }

    /// Celery's tracer has raised. As in Celery, the slot is freed, and the message of a late task stays unacknowledged
    /// until the worker ends. With `solo`, Celery reconnects or exits instead, so here a late task's message is
    /// requeued, but only at its first delivery. `needs_broker` is true for a late task that came from the broker.
    fn tracer_failed(&self, state: &mut State, token: Token, arguments: &Map) {
        let Some(held) = state.requests.get_mut(token) else { return };
        if held.request.needs_broker() && self.main.pool_name() != "solo" {
            state.slots.remove(&token);
            return;
        }
        let info = held.request.info.clone();
        let is_first = !info.origin.redelivered;
        held.request.end(Outcome::Untraced { is_first }, &self.parts.events);
        if is_first && info.policy.acks_late && !info.policy.is_ack_postponed {
            state.requeued.insert(token);
        }
        self.finished(state, token, arguments);
    }

    /// A resumable task has stopped at a checkpoint, for a handover or because it is revoked.
    fn stopped(&self, state: &mut State, token: Token, arguments: &Map) {
        state.slots.remove(&token);
        state.postponed.remove(&token);
        let Some(held) = state.requests.remove(token) else { return };
        let settler = self.settler.clone();
        if arguments.get("stop").and_then(Value::as_str) == Some("handover") {
            return self.before_idle(settler.hand_over_soon(held));
        }
        Revocation::Id.tell(&held.request.info, &self.parts.counters); // counts and logs the revoke
        self.before_idle(async move { settler.settle(held, Unfinished::Revoked(Revocation::Id)).await });
    }

    /// Settles the message as Celery has decided. A request that has not started is then forgotten: it either never
    /// runs, or runs inside a call that its strategy makes for several messages.
    fn settle(&self, state: &mut State, token: Token, settlement: Settlement) {
        let Some(held) = state.requests.get_mut(token) else { return };
        held.request.end(Outcome::DecidedByCelery(settlement), &self.parts.events);
        if held.request.info.progress.stage() != Stage::Active {
            state.requests.remove(token);
            state.slots.remove(&token);
        }
    }

    /// Does this work in the background. The pool is not idle until it is done.
    fn before_idle(&self, work: impl Future + Send + 'static) {
        let settling = self.settling.clone();
        settling.send_modify(|count| *count += 1);
        tokio::spawn(async move {
            work.await;
            settling.send_modify(|count| *count -= 1);
        });
    }
}
