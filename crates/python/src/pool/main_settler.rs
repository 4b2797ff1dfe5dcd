//! Settles the requests whose outcome no child has stored: lost, timed out, revoked, invalid and so on ([`Unfinished`]).
//!
//! [`MainSettler::settle`] has four steps. If a shutdown interrupts one, the message stays unsettled.
//!
//! 1. It waits for the task's *writes*: messages and states that wait for the broker or the store (`host/writer.rs`).
//! 2. The main process stores the outcome by Celery's own request, which also calls errbacks and ends chords. It answers
//!    with [`Action`]s: events, and an acknowledgement or a rejection.
//! 3. The message of a task that has failed for good is kept, for `celeriac failed`.
//! 4. The actions are carried out.
//!
//! Despite its name, `outbox.in_slot` takes no slot here. It awaits a future, and returns `None` if a shutdown gives
//! that up. `is_ack_postponed` marks an early task that is acknowledged only at its end, as with Celery's pool `solo`.
//! `parts.unrun` keeps the messages of tasks that never ran. `progress.abandon()` leaves a task to others as lost.

use std::fmt::Display;
use std::sync::Arc;

use celeriac_broker::commit::{End, Verdict};
use celeriac_protocol::{Map, Value, repr};
use celeriac_worker::{ExecutorContext, Outcome, Request, RequestInfo, Revocation, Shutdown};

use super::decisions::{act, final_failure};
use super::fatal_delivery::FatalDelivery;
use super::kind::Kind;
use super::requests::HeldRequest;
use super::settle;
use super::unfinished::Unfinished;
use crate::host::writer::{Failure, Writes};
use crate::host::{About, Action, Answer, HostError, MainProcess};
use crate::task_call::{CallError, TaskCall};

pub(crate) struct MainSettler {
    /// The kind of pool; `None` for Celery's own pools.
    kind: Option<Kind>,
    parts: Arc<ExecutorContext>,
    main: Arc<MainProcess>,
}

/// The result of step 2.
struct Stored {
    why: Unfinished,
    actions: Result<Vec<Action>, HostError>,
    /// The exception, if the task's code has never run. The message is then kept as rejected without a run.
    unrun: Option<String>,
}

impl MainSettler {
    pub(crate) fn new(kind: Option<Kind>, parts: Arc<ExecutorContext>, main: Arc<MainProcess>) -> Self {
        main.writer().bind(&parts.outbox, &parts.shutdown);
        MainSettler { kind, parts, main }
    }

    pub(crate) fn settle_soon(self: &Arc<Self>, held: HeldRequest, why: Unfinished) {
        let settler = self.clone();
        tokio::spawn(async move { settler.settle(held, why).await });
    }

    /// Counts and logs a revoked request, and settles it in the background.
    pub(crate) fn discard_soon(self: &Arc<Self>, held: HeldRequest, revocation: Revocation) {
        revocation.tell(&held.request.info, &self.parts.counters);
        self.settle_soon(held, Unfinished::Revoked(revocation));
    }

    /// Fails and rejects a request that Python cannot be given.
    pub(crate) fn refuse(self: &Arc<Self>, held: HeldRequest, error: &CallError) {
        match error.may_be_limit() {
            true => self.refuse_past_limit(held, error),
            false => self.refuse_unreadable(held, error),
        }
    }

    /// Fails a request that exceeds a limit of size or depth. Celery might have run it, so its failure is always stored.
    pub(crate) fn refuse_past_limit(self: &Arc<Self>, held: HeldRequest, error: &dyn Display) {
        settle::note_invalid(&self.parts, &held.request.info, error);
        self.settle_soon(held, Unfinished::PastLimit(invalid_task(&error.to_string())));
    }

    /// Rejects a request whose body is refused or broken. Its failure is stored only if a rejection is final
    /// (`parts.unrun.is_final`), which it is not if the worker imitates Celery, or the broker redelivers it.
    pub(crate) fn refuse_unreadable(self: &Arc<Self>, held: HeldRequest, error: &dyn Display) {
        settle::note_invalid(&self.parts, &held.request.info, error);
        self.settle_soon(held, Unfinished::Unreadable(error.to_string()));
    }

    pub(crate) fn hand_over_soon(&self, held: HeldRequest) -> tokio::task::JoinHandle<()> {
        let parts = self.parts.clone();
        tokio::spawn(async move {
            // Moves the whole `HeldRequest` into this future, since a shutdown waits until that is dropped.
            let mut held = held;
            held.request.hand_over(&parts.producer, &parts.events).await;
        })
    }

    /// Stores a result again, whose child has died before the store has confirmed it.
    pub(crate) fn restore(&self, info: &RequestInfo, value: Vec<u8>) {
        self.main.writer().restore(&info.headers, value);
    }

    pub(crate) fn writes_of(&self, held: &HeldRequest) -> Option<Writes> {
        self.main.writer().claim(&held.request.info.headers.id)
    }

    /// Waits for the writes of a task, and returns its request for the caller to settle. Returns `None` if a shutdown
    /// gives the writes up, or if one can never succeed: this then fails the task, unless it `has_failed` already.
    pub(crate) async fn after_writes(
        &self,
        mut held: HeldRequest,
        writes: Writes,
        has_failed: bool,
    ) -> Option<HeldRequest> {
        match wait(&self.parts, &mut held.request, writes).await? {
            Err((exception, traceback)) if !has_failed => {
                self.settle(held, Unfinished::Internal(exception, traceback)).await;
                None
            }
            _ => Some(held),
        }
    }

    /// Like [`after_writes`](Self::after_writes), for the end of a success that is one commit.
    pub(crate) async fn after_commit(&self, held: HeldRequest, end: &End) -> Option<HeldRequest> {
        let refusal = match held.request.committer() {
            Some(committer) => match committer.commit_in_slot(&self.parts.outbox, end).await? {
                Ok(_) => return Some(held),
                Err(error) => error.to_string(),
            },
            None => "the broker's database does not have the results".to_owned(),
        };
        let exception = format!("OperationalError({})", repr::value(&refusal.into()));
        // Boxed, so that the future of each success stays small.
        Box::pin(self.settle(held, Unfinished::Internal(exception, String::new()))).await;
        None
    }

    /// Whether a late task is still this worker's to fail. One that was frozen meets its time limits when it wakes up.
    async fn is_owned(&self, request: &Request) -> bool {
        let Some(committer) = request.committer().filter(|_| !request.may_start()) else { return true };
        let verdict = committer.commit_in_slot(&self.parts.outbox, &End::default()).await;
        verdict.is_some_and(|verdict| verdict.is_err() || verdict == Ok(Verdict::Committed))
    }

    pub(crate) async fn settle(&self, mut held: HeldRequest, why: Unfinished) {
        let (parts, request) = (&self.parts, &mut held.request);
        // Its child may have died after it has handed its writes over.
        if !self.finish_writes(request).await || !self.is_owned(request).await {
            return;
        }
        if let Some(state) = why.counted_as() {
            request.info.count(state, &parts.counters);
        }
        if let Unfinished::Unreadable(reason) = &why
            && !parts.unrun.is_final
        {
            return self.reject(request, reason).await;
        }
        let fatal = self.fatal_delivery(&request.info, &why);
        let call =
            match TaskCall::for_outcome(&request.info, &parts.settings.hostname, &parts.settings.accept) {
                // A body past a limit cannot be decoded, so the call goes without its arguments.
                Ok(call) if matches!(why, Unfinished::PastLimit(_)) => call.bare(),
                Ok(call) => call,
                Err(error) => {
                    tracing::error!("Cannot store the outcome of {}: {error}", request.info.label());
                    return self.reject(request, &error.to_string()).await;
                }
            };
        let stored = self.store(call, why, fatal.as_ref().is_some_and(|fatal| fatal.is_last)).await;
        // The main process may have left writes too.
        if !self.finish_writes(request).await || !self.keep_message(&request.info, &stored).await {
            return;
        }
        let mut actions = match stored.actions {
            Ok(actions) => actions,
            Err(error) => return self.settle_unstored(request, &stored.why, fatal, error).await,
        };
        for action in &mut actions {
            if let Action::Event { fields, .. } = action {
                settle::add_findings(fields, held.findings.clone()); // what the pool has measured
            }
        }
        // The limit of deliveries applies only if it is reached, or if the message would be requeued.
        match fatal.filter(|fatal| fatal.is_counted(&actions)) {
            Some(fatal) => fatal.settle(parts, request, actions).await,
            None => act(parts, request, &stored.why, held.is_started, actions),
        }
    }

    /// Waits for the writes of a task. Returns false if a shutdown has given them up.
    async fn finish_writes(&self, request: &mut Request) -> bool {
        let Some(writes) = self.main.writer().claim(&request.info.headers.id) else { return true };
        wait(&self.parts, request, writes).await.is_some()
    }

    /// This delivery, if it counts against `celeriac_max_deliveries`.
    fn fatal_delivery(&self, info: &RequestInfo, why: &Unfinished) -> Option<FatalDelivery> {
        // Of several tasks in one process, nobody knows which has killed it.
        let has_run_alone = self.kind.is_some_and(|kind| !kind.is_shared());
        // The signal that ends the worker may have ended the process too.
        let is_blameless =
            matches!(why, Unfinished::Lost(_)) && self.parts.shutdown.current() != Shutdown::No;
        FatalDelivery::of(
            info,
            why,
            self.parts.settings.max_deliveries.filter(|_| has_run_alone && !is_blameless),
        )
    }

    /// Has the main process store the outcome. If Python cannot decode the body, it may be asked a second time.
    /// `is_last` means that the message has reached `celeriac_max_deliveries`, and does not come again.
    async fn store(&self, call: TaskCall, mut why: Unfinished, is_last: bool) -> Stored {
        let mut actions = self.main.lost(&call.as_call(), why.as_lost(), is_last).await;
        let mut unrun = match &why {
            Unfinished::Unfit(exception) | Unfinished::PastLimit(exception) => Some(exception.clone()),
            Unfinished::Unreadable(reason) => Some(invalid_task(reason)),
            _ => None,
        };
        if let Err(HostError::Refused(exception)) = &actions
            && exception.starts_with("DecodeError(")
        {
            // If the tracer has failed, the same body is the cause.
            let has_tracer_failed = matches!(why, Unfinished::Internal(..));
            if has_tracer_failed {
                unrun = Some(exception.clone());
            }
            let is_final = self.parts.unrun.is_final;
            // Stores the same outcome without the body, if that is only too deep, or if the task has to end for good.
            if is_too_deep(exception) || (is_final && !has_tracer_failed) {
                actions = self.main.lost(&call.bare().as_call(), why.as_lost(), is_last).await;
            } else if is_final {
                // The tracer has failed on the broken body, so that is the failure to store.
                why = Unfinished::Unreadable(exception.clone());
                actions = self.main.lost(&call.as_call(), why.as_lost(), is_last).await;
            }
        }
        Stored { why, actions, unrun }
    }

    /// Keeps the message if its task has never run, or has failed for good. Returns false if a shutdown has given that up.
    async fn keep_message(&self, info: &Arc<RequestInfo>, Stored { why, actions, unrun }: &Stored) -> bool {
        let parts = &self.parts;
        if let Some(exception) = unrun {
            return parts
                .outbox
                .in_slot(parts.unrun.keep_request(info, exception, why.is_invalid()))
                .await
                .is_some();
        }
        match actions.as_deref().ok().and_then(|actions| final_failure(info, why, actions)) {
            Some((exception, traceback)) => parts.keep_failed(info, exception, traceback).await,
            None => true,
        }
    }

    /// Settles a request whose outcome the main process has not stored, because it has raised or ended.
    async fn settle_unstored(
        &self,
        request: &mut Request,
        why: &Unfinished,
        fatal: Option<FatalDelivery>,
        error: HostError,
    ) {
        tracing::error!("Cannot store the outcome of {}: {error}", request.info.label());
        let has_raised = matches!(error, HostError::Refused(_));
        // An abandoned task counts as lost for other workers, which fail it if it is early. A late task is not
        // abandoned if Python has merely raised, because only the death of this worker counts as its loss.
        if matches!(why, Unfinished::Lost(_) | Unfinished::TimedOut(_))
            && !(has_raised && request.info.policy.acks_late)
        {
            request.info.progress.abandon();
        }
        // If Python has raised, the message is rejected, since it would fail again. After any other error it stays
        // unsettled, and is redelivered unless it is acknowledged. The same goes for the duplicate of a unique task,
        // whose caller would otherwise wait for ever. It runs if the task that holds its key has ended by then.
        if has_raised && !matches!(why, Unfinished::Duplicate(_)) {
            request.end(Outcome::Invalid, &self.parts.events);
        } else if let Some(fatal) = fatal.filter(|_| self.kind == Some(Kind::Solo)) {
            // The task has killed the main process, and would kill that of the next worker.
            fatal.settle(&self.parts, request, Vec::new()).await;
        }
    }

    /// Rejects a request whose failure is not stored. `true` tells `keep_request` that a reject may follow.
    async fn reject(&self, request: &mut Request, reason: &str) {
        let (parts, exception) = (&self.parts, invalid_task(reason));
        if parts.outbox.in_slot(parts.unrun.keep_request(&request.info, &exception, true)).await.is_some() {
            request.end(Outcome::Invalid, &parts.events);
        }
    }

    /// Settles requests that a cold shutdown has interrupted. Late-acknowledged messages come again by themselves, so only
    /// monitors are told of these (`celery/worker/consumer/consumer.py`).
    pub(crate) async fn cancelled_at_shutdown(&self, cancelled: impl IntoIterator<Item = HeldRequest>) {
        for held in cancelled {
            if held.request.info.policy.is_ack_postponed {
                // The app takes this task for an early one. With Celery, such a task fails, and is acknowledged.
                self.settle(held, Unfinished::Lost("Worker exited prematurely: cold shutdown.".to_owned()))
                    .await;
            } else if held.request.info.policy.acks_late {
                self.parts.events.task("task-cancelled", &held.request.info, |_| {});
            } else {
                self.settle(held, Unfinished::Cancelled).await;
            }
        }
    }

    /// Handles a success that the store has not confirmed when the worker ends. A late task is delivered again. An
    /// early task of a group is abandoned, so that another worker looks up its result, for which a chord may wait. Any
    /// other task counts as succeeded.
    pub(crate) fn give_up_confirming(&self, mut held: HeldRequest, answer: Answer) {
        let info = held.request.info.clone();
        match (info.policy.acks_late, &info.headers.group) {
            (true, _) => {}
            (false, Some(_)) => info.progress.abandon(),
            (false, None) => settle::answered(&self.parts, &mut held.request, answer, Map::new()),
        }
    }

    /// Tells monitors and the app that a task was revoked which runs on and stores its own result.
    pub(crate) fn announce_revoked(self: &Arc<Self>, info: &Arc<RequestInfo>, signal: i32) {
        let details =
            [("terminated", Value::from(true)), ("signum", signal.into()), ("expired", false.into())];
        self.parts.events.task("task-revoked", info, |fields| {
            details.iter().for_each(|(name, value)| drop(fields.insert(*name, value.clone())));
        });
        let arguments = Map::from_iter(details);
        let (settler, info) = (self.clone(), info.clone());
        tokio::spawn(async move {
            let settings = &settler.parts.settings;
            let Ok(call) = TaskCall::new(&info, &settings.hostname, &settings.accept) else { return };
            let about = About::Task(&call.as_call());
            if let Err(error) = settler.main.signal("task_revoked", &arguments, Some(about)).await {
                tracing::error!("Cannot notify the app that {} was revoked: {error}", info.label());
            }
        });
    }
}

/// Frees the task's slot, and waits for its writes. Returns `None` if a shutdown has given them up. A late task then
/// returns to its queue, and another worker fails an early one whose workflow would hang.
async fn wait(parts: &ExecutorContext, request: &mut Request, writes: Writes) -> Option<Result<(), Failure>> {
    request.leave_slot();
    let outcome = parts.outbox.in_slot(writes.outcome).await.and_then(Result::ok);
    let RequestInfo { policy, headers, progress, .. } = &*request.info;
    if outcome.is_none() && !policy.acks_late && (writes.has_messages || headers.group.is_some()) {
        progress.abandon();
    }
    outcome
}

fn invalid_task(reason: &str) -> String {
    format!("InvalidTaskError({})", repr::value(&reason.into()))
}

/// Whether Python has failed to decode a body at its own limit of depth, or at that of msgpack.
fn is_too_deep(exception: &str) -> bool {
    ["DecodeError(RecursionError(", "DecodeError(StackError("]
        .iter()
        .any(|start| exception.starts_with(start))
}
