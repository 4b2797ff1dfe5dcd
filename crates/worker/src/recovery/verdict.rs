//! Fails a task whose worker has died, as Celery does when a pool process dies, or reports that its outcome is unknown.

use celeriac_broker::Connection;
use celeriac_protocol::codec::Foreign;
use celeriac_protocol::{TaskHeaders, TaskMessage, repr};

use super::judge::Evidence;
use super::other_runs::{OtherRun, Search};
use crate::base::{offload, wall};
use crate::execute::Loss;
use crate::failed::Failed;
use crate::request::{CallPolicy, label};
use crate::shared::Consumer;
use crate::shared::recovery_log::RecoveryLog;
use crate::shared::recovery_log::entry::{Case, Early, Entry};

/// For how many seconds a *case*, a lost task with its evidence, waits for a worker that has its store and errbacks.
const REFERRED: u64 = 86_400;
const QUEUED: &str = "its queue may have another call with its id";

/// What a worker has made of a case.
#[derive(PartialEq)]
pub(super) enum Outcome {
    Closed,
    TryAgain,
    /// It lacks the task's result store or the code of its errbacks.
    NotCompetent,
}

/// Carries out a decision of the judge, or refers it to other workers. Returns false if that has to be tried again.
pub(super) async fn pass(
    consumer: &Consumer,
    log: &RecoveryLog,
    connection: &dyn Connection,
    (hostname, task, evidence): (String, Early, Evidence),
    search: &Search,
    may_postpone: bool,
) -> bool {
    // The task has certainly not ended only if the log is complete. A restart of the broker erases entries, and with
    // them the *mark*, a token that the dead worker has left there.
    let is_unfinished = match evidence {
        Evidence::Complete => Ok(true),
        Evidence::IfMarked(mark) => match connection.marks() {
            Some(marks) => marks.has_mark(&mark).await,
            None => Ok(true),
        },
        Evidence::Incomplete => Ok(false),
    };
    let Ok(is_unfinished) = is_unfinished else { return false };
    let case = Case { hostname, task, is_unfinished, decided: wall::now() as u64 };
    match carry_out(consumer, log, &case, search, may_postpone).await {
        Outcome::NotCompetent => {
            let Case { hostname, task: Early { queue, .. }, .. } = &case;
            tracing::warn!("{hostname} is gone: a worker of the queue {queue} has to end its task");
            log.write(&Entry::Case(Box::new(case))).await.is_ok()
        }
        outcome => outcome == Outcome::Closed,
    }
}

/// Fails the task of a case only if it has certainly not ended, and its id has no other run. In doubt, its
/// outcome is unknown. `search` looks for such a run, which is `Held` by a worker or as a countdown, or `MayWait` in
/// the queue. `may_postpone` says that the judge has attempts left.
pub(super) async fn carry_out(
    consumer: &Consumer,
    log: &RecoveryLog,
    case: &Case,
    search: &Search,
    may_postpone: bool,
) -> Outcome {
    let Case { hostname, task, .. } = case;
    let is_overdue = (wall::now() as u64).saturating_sub(case.decided) > REFERRED;
    let read = task.read(&consumer.settings.accept);
    let name = read.as_ref().ok().map(|(message, _)| &*message.headers.task);
    let has_store_and_errbacks = is_competent(consumer, log, task, name);
    // A Rust worker, which has no `codec` from Python, may share a Python app's log, and would miss the workflow in a
    // pickle. `Foreign::Keep` lets values pass that only Python knows, so that these alone make no body opaque.
    let accept = consumer.settings.accept.with_foreign(Foreign::Keep);
    let is_opaque = match &read {
        Ok((message, _)) if has_store_and_errbacks && consumer.codec.is_none() => {
            offload::decode(&message.body, &accept, |body, accept| body.decode(accept).is_err()).await
        }
        _ => false,
    };
    let is_competent = has_store_and_errbacks && !is_opaque;
    if !is_competent && !is_overdue {
        return Outcome::NotCompetent;
    }
    let (message, origin) = match read {
        Ok(read) => read,
        Err(error) => {
            tracing::error!("Cannot read a task that {hostname} has left behind: {error}");
            return Outcome::Closed;
        }
    };
    let (headers, label) = (&message.headers, label(&message.headers));
    let why = if !is_competent {
        "no worker has its store and errbacks"
    } else if consumer.pool.backend.has_ended(&headers.task, &headers.id).await == Some(true) {
        tracing::info!("Task {label} had ended before its worker did");
        return Outcome::Closed;
    } else if !case.is_unfinished {
        "its end may have gone unrecorded"
    } else if !may_fail(consumer, log, headers, task) {
        "the task stores no result that would show its end"
    } else {
        match search.find(consumer, &headers.id, task).await {
            Ok(OtherRun::None) => {
                let reason = &format!("Worker exited prematurely: {hostname} is gone.");
                let loss = Loss { origin: &origin, worker: hostname, reason };
                let is_stored = fail_lost(consumer, message, loss, task.is_whole).await;
                return if is_stored { Outcome::Closed } else { Outcome::TryAgain };
            }
            Ok(OtherRun::Held) => {
                tracing::warn!("Task {label} does not fail with {hostname}: its id has another run");
                return Outcome::Closed;
            }
            Ok(OtherRun::MayWait) if may_postpone && !is_overdue => {
                return postpone(&label, hostname, QUEUED);
            }
            Ok(OtherRun::MayWait) => QUEUED,
            Ok(OtherRun::Unknown) => "only remote control can tell whether its id has another run",
            Err(error) => return postpone(&label, hostname, &error.to_string()),
        }
    };
    report_unknown(consumer, case, message, &format!("{hostname} is gone, and {why}")).await
}

fn postpone(label: &str, hostname: &str, reason: &str) -> Outcome {
    tracing::warn!("Task {label} does not fail with {hostname} yet: {reason}");
    Outcome::TryAgain
}

/// Whether failing the task is safe. Only a stored result shows that it has ended without the log's knowledge, or that
/// another judge has called its errbacks. An app may ask for verdicts without such a result. Tasks that had only just
/// started are left out even then, because one of them has often just ended.
fn may_fail(consumer: &Consumer, log: &RecoveryLog, headers: &TaskHeaders, task: &Early) -> bool {
    let ignores_result = match consumer.tasks.get(&headers.task) {
        // In Celery 5.7, a call can also ask for the result of a task that ignores it.
        _ if consumer.installed.is_5_7 && !headers.ignore_result_unsaid => headers.ignore_result,
        Some(task) => CallPolicy::new(headers, &task, &consumer.settings).ignore_result,
        None => headers.ignore_result,
    };
    let shows_end = log.settings.shares_results && !ignores_result;
    shows_end || (log.settings.policy.fails_unknown_outcomes && !task.is_young)
}

/// Stores and reports the failure, unless the task has a final state. With `celeriac_keep_failed`, the message is saved
/// for a retry if it `is_whole`, with all its arguments.
/// Returns false if the result store is unavailable.
pub(crate) async fn fail_lost(
    consumer: &Consumer,
    message: TaskMessage,
    loss: Loss<'_>,
    is_whole: bool,
) -> bool {
    let (label, Loss { origin, worker, reason }) = (label(&message.headers), loss);
    match consumer.pool.backend.lost(&message, loss).await {
        Ok(false) => tracing::info!("Task {label} had ended before its worker did"),
        Ok(true) => {
            tracing::error!("Task {label} is lost: {reason}");
            if let Some(keeper) = consumer.keeper.clone().filter(|keeper| is_whole && keeper.keeps_failed) {
                let exception = format!("WorkerLostError({})", repr::value(&reason.into()));
                let had_checkpoints = consumer.tasks.is_resumable(&message.headers.task);
                let outbox = consumer.pool.outbox.clone();
                let (queue, worker, size) =
                    (origin.queue.clone(), worker.to_owned(), message.body.data.len());
                let keep = async move {
                    let failed = Failed::new(&queue, &worker, &exception, had_checkpoints);
                    keeper.keep_with_retries(&outbox, message, failed).await;
                };
                consumer.pool.outbox.finish(size, keep).await;
            }
        }
        Err(error) => {
            tracing::error!("Cannot store yet that the task {label} is lost: {error}");
            return false;
        }
    }
    true
}

/// Logs the task and saves its message for `celeriac failed`, also without `celeriac_keep_failed`. Only an operator can
/// decide whether it runs again.
async fn report_unknown(consumer: &Consumer, case: &Case, message: TaskMessage, reason: &str) -> Outcome {
    let label = label(&message.headers);
    tracing::error!("The outcome of task {label} is unknown: {reason}. See `celeriac failed list`.");
    let Some(keeper) = consumer.keeper.as_ref().filter(|_| case.task.is_whole) else {
        tracing::warn!("Task {label} is not kept: its arguments were too large to be recorded");
        return Outcome::Closed;
    };
    let exception = &format!("OutcomeUnknown({})", repr::value(&reason.into()));
    let had_checkpoints = consumer.tasks.is_resumable(&message.headers.task);
    let is_refused = !consumer.settings.accept.allows(&message.body.content_type);
    let failed = Failed::new(&case.task.queue, &case.hostname, exception, had_checkpoints);
    match keeper.keep(message, Failed { lacks_outcome: true, is_refused, ..failed }).await {
        true => Outcome::Closed,
        false => Outcome::TryAgain,
    }
}

/// Whether this worker has the task's result store and errbacks. Any consumer of its queue has that store, by
/// whatever URL. `needs` names the store's hash and the errbacks; records from before celeriac 0.4.0 lack it.
fn is_competent(consumer: &Consumer, log: &RecoveryLog, task: &Early, name: Option<&str>) -> bool {
    let (has, needs) = (|name: &str| consumer.tasks.get(name).is_some(), task.needs.as_ref());
    let has_store = consumer.queues.lock().iter().any(|queue| queue.name() == task.queue)
        || name.is_some_and(has) && needs.is_none_or(|needs| needs.store == log.settings.store);
    has_store && needs.is_none_or(|needs| needs.tasks.iter().all(|name| has(name)))
}
