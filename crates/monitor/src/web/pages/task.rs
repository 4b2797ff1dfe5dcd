//! The page of one task: what it does or waits for, a timeline of its attempts, and the tree of its workflow.
//!
//! The history has most of that. Workers and stores are asked through the caches of `web/looks.rs`.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use celeriac_worker::wall::now;
use rusqlite::Connection;

use super::frame::{Frame, Page, message, render};
use super::limits;
use super::show::{When, filter, megabytes, number, seconds, tasks_path};
use super::tasks::Row;
use crate::actions::retry::{is_candidate, queue_by_result};
use crate::answers::running::{Checkpoint, Process, Progress, why_it_waits};
use crate::collect::missed;
use crate::history::{Attempt, State as TaskState, Task, tasks};
use crate::limits::keys::Keys;
use crate::web::site::Site;

/// The most ancestors, children of one task, and tasks in a tree.
const MAX_ANCESTORS: usize = 50;
const MAX_CHILDREN: usize = 25;
const MAX_NODES: usize = 200;
/// Deeper tasks have the indentation of this level.
const MAX_INDENT: usize = 8;

#[derive(Template)]
#[template(path = "task.html")]
struct TaskPage {
    frame: Frame,
    row: Row,
    task: Task,
    /// For a failed task without a retry so far (`is_candidate`): what a retry sends, or why there can be none.
    retry: Option<Result<String, String>>,
    /// Why the task waits in a worker, if it does.
    reason: Option<String>,
    /// For which key it waits in the limit store, if it does.
    limited: Option<String>,
    /// For a running task.
    process: Option<Process>,
    progress: Option<Progress>,
    checkpoint: Option<Checkpoint>,
    attempts: Vec<Line>,
    /// The length of the timeline.
    span: String,
    tree: Vec<Node>,
}

/// An attempt, which is one delivery of the task to a worker, on the timeline.
struct Line {
    attempt: Attempt,
    begin: When,
    /// The left edge and the width of its waiting and its running, in percent.
    bars: [(f64, f64); 2],
    waited: String,
    ran: String,
}

struct Node {
    row: Row,
    indent: usize,
    is_current: bool,
    is_retry: bool,
    /// The path of all its children, if the tree leaves some out.
    more: Option<String>,
}

pub(crate) async fn show(State(site): State<Arc<Site>>, Path(id): Path<String>, frame: Frame) -> Page {
    let found = missed::find(&site.monitor, &id).await?;
    // A task without events may wait in the limit store or in a worker, which tell more than the broker's database.
    if found.as_ref().is_none_or(|task| task.seq == 0 && task.attempts.is_empty()) {
        if let Some(keys) = keys_of(&site, &id).await {
            return limits::page(frame, &id, Some(Ok(keys)));
        }
        if let Some(reason) = reason(&site, &id).await {
            return message(frame, StatusCode::OK, "This task has not started", &reason);
        }
    }
    let Some(task) = found else {
        let text = "No event of this task has arrived, or it is too old. It appears here when a worker starts it, at the latest.";
        return message(frame, StatusCode::NOT_FOUND, "No such task", text);
    };
    let (tree, task) = site.monitor.history.read(move |db| Ok((tree(db, &task)?, task))).await?;
    let retry = match is_candidate(&task) {
        false => None,
        true if task.is_kept => Some(Ok("A retry sends the original message under a new id.".to_owned())),
        true => Some(match queue_by_result(&site.monitor, &task, Duration::from_secs(1)).await {
            Ok(_) => Ok("A retry sends the arguments from the stored result, without the task's chain, callbacks, priority and headers.".to_owned()),
            Err(reason) => Err(format!("This task cannot be retried: {reason}.")),
        }),
    };
    let (process, stored, checkpoint) =
        tokio::join!(process(&site, &task), stored_progress(&site, &task), checkpoint(&site, &task));
    // A task with a `due` time waits for its ETA, which needs no further reason.
    let may_wait =
        !task.state().is_final() && task.state() != TaskState::Started && Row::from(&task).due.is_none();
    let limited = if may_wait { keys_of(&site, &id).await.and_then(|keys| keys.whereabouts()) } else { None };
    let reason = if may_wait && limited.is_none() { reason(&site, &id).await } else { None };
    let progress = stored.or_else(|| Progress::of_event(&task));
    let (row, (attempts, span)) = (Row::from(&task), timeline(&task));
    render(&TaskPage {
        frame: frame.titled(&row.name, "/tasks"),
        row,
        task,
        retry,
        reason,
        limited,
        process,
        progress,
        checkpoint,
        attempts,
        span: seconds(Some(span)),
        tree,
    })
}

impl TaskPage {
    /// If this call of a unique task was dropped as a duplicate, the id of the task that had its key.
    fn duplicate_of(&self) -> Option<&str> {
        let last = self.task.attempts.last().filter(|attempt| attempt.state == TaskState::Revoked)?;
        last.exception.as_deref()?.strip_prefix("duplicate of ")
    }

    /// The id of the task's process, its share of a core, and its memory.
    fn usage(&self) -> Option<String> {
        let process = self.process.as_ref()?;
        let (cpu, memory) = (number(process.cpu_percent), megabytes(process.memory_bytes));
        Some(format!("process {} · CPU {cpu} % · memory {memory}", process.pid?))
    }
}

/// The process and the stack of a running task, from its worker's answer to the command `stacks`.
async fn process(site: &Site, task: &Task) -> Option<Process> {
    let name = task.worker().filter(|_| task.state() == TaskState::Started)?;
    let lacks_stacks = site.monitor.live().cluster.workers.get(name).is_some_and(|worker| {
        let beats_as_celery = worker.interval().is_some() && !worker.is_celeriac();
        worker.lacks_stacks || beats_as_celery
    });
    // Such a worker would log an error for each question.
    if lacks_stacks {
        return Some(Process::unknown(Process::OF_CELERY));
    }
    let (control, id) = (site.monitor.asking(&[name.to_owned()]), task.id.clone());
    // The rate limit counts two questions, because the client first finds celeriac's workers by `stats`.
    let may_ask = || site.monitor.lets_page_ask(/* questions */ 2, /* workers */ 1);
    let found =
        site.processes.get_if(&task.id, may_ask, async move { Process::ask(control, &id).await }).await;
    if let Some(worker) = site.monitor.live().cluster.workers.get_mut(name) {
        worker.lacks_stacks =
            found.as_ref().and_then(|found| found.note.as_deref()) == Some(Process::OF_CELERY);
    }
    Some(found.unwrap_or_else(|| Process::unknown("Asking its worker…")))
}

/// The keys of the limits of a task that is in the limit store.
async fn keys_of(site: &Site, id: &str) -> Option<Keys> {
    limits::read(site, id).await?.ok().filter(|keys| keys.task.is_some())
}

/// Why a task waits in a worker. All workers are asked, because one that may still pass the task on has sent no event.
async fn reason(site: &Site, id: &str) -> Option<String> {
    let (control, asked) = (site.monitor.asking(&[]), id.to_owned());
    let may_ask = || site.monitor.lets_page_ask(/* questions */ 1, /* all workers */ 0);
    site.reasons.get_if(id, may_ask, async move { why_it_waits(control, &asked).await }).await?
}

async fn stored_progress(site: &Site, task: &Task) -> Option<Progress> {
    if !matches!(task.state(), TaskState::Started | TaskState::Unknown) {
        return None;
    }
    let (client, id) = (site.monitor.client.clone(), task.id.clone());
    site.progress.get(&task.id, async move { Progress::stored(&client, &id).await }).await?
}

async fn checkpoint(site: &Site, task: &Task) -> Option<Checkpoint> {
    if matches!(task.state(), TaskState::Succeeded | TaskState::Revoked) {
        return None;
    }
    let (client, id) = (site.monitor.client.clone(), task.id.clone());
    site.checkpoints.get(&task.id, async move { Checkpoint::stored(&client, &id).await }).await?
}

/// A line for each attempt, and the seconds that all of them span.
fn timeline(task: &Task) -> (Vec<Line>, f64) {
    let end = |attempt: &Attempt| match attempt.state {
        TaskState::Received | TaskState::Started => now(),
        _ => attempt.ended.or(attempt.started).unwrap_or(attempt.begin()),
    };
    // A task waits from when it is sent.
    let begin = |(index, attempt): (usize, &Attempt)| {
        task.sent.filter(|_| index == 0).unwrap_or(f64::MAX).min(attempt.begin())
    };
    let first = task.attempts.iter().enumerate().map(begin).fold(f64::MAX, f64::min);
    let span = (task.attempts.iter().map(end).fold(0.0, f64::max) - first).max(1e-3);
    // A bar is at least 0.6 % wide, so that a short time stays visible.
    let bar = |from: f64, to: f64| {
        (((from - first) / span * 100.0).clamp(0.0, 99.4), ((to - from) / span * 100.0).clamp(0.6, 100.0))
    };
    let line = |(index, attempt): (usize, &Attempt)| {
        let (begin, end) = (begin((index, attempt)), end(attempt));
        let started = attempt.started.unwrap_or(end);
        let is_end_known = attempt.ended.is_some() || attempt.state == TaskState::Started;
        Line {
            attempt: attempt.clone(),
            begin: When(begin),
            bars: [bar(begin, started), bar(started, end)],
            waited: seconds(attempt.received.map(|_| started - begin)),
            ran: seconds(attempt.started.filter(|_| is_end_known).map(|_| end - started)),
        }
    };
    (task.attempts.iter().enumerate().map(line).collect(), span)
}

/// The tasks of its workflow, each before those that it has sent. It always has the ancestors of this task.
fn tree(db: &Connection, current: &Task) -> rusqlite::Result<Vec<Node>> {
    let mut lineage = vec![current.clone()];
    while let Some(parent) =
        lineage.last().and_then(|task| task.parent_id.as_deref()).filter(|_| lineage.len() < MAX_ANCESTORS)
    {
        let Some(parent) = tasks::by_id(db, parent)? else { break };
        lineage.push(parent);
    }
    let (mut nodes, mut seen, mut stack) =
        (Vec::new(), HashSet::new(), Vec::from_iter(lineage.last().map(|root| (root.clone(), 0))));
    while let Some((task, depth)) = stack.pop() {
        if !seen.insert(task.seq) {
            continue;
        }
        let room = MAX_NODES.saturating_sub(nodes.len() + stack.len()).min(MAX_CHILDREN);
        let mut children = tasks::children(db, &task.id, room as u32 + 1)?;
        let more = (children.len() > room).then(|| tasks_path(&filter([("parent", &task.id)])));
        children.truncate(room);
        // The path to the current task stays even if there is no room. `seen` drops a child that is listed twice.
        children.extend(lineage.iter().find(|child| child.parent_id.as_ref() == Some(&task.id)).cloned());
        stack.extend(children.into_iter().rev().map(|child| (child, depth + 1)));
        let (is_current, is_retry) = (task.seq == current.seq, task.retry_of.is_some());
        nodes.push(Node { row: Row::from(&task), indent: MAX_INDENT.min(depth), is_current, is_retry, more });
    }
    Ok(nodes)
}
