//! What the buttons of the pages do. An action that cannot be undone first shows a *question*, a page that asks for a
//! confirmation and says how many tasks it affects. The outcome appears as a *notice* on the page of the button.

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::Extension;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use celeriac_beat::operations::Operation;
use celeriac_worker::wall::now;

use super::pages::frame::{Frame, Page, message, render};
use super::request::{Caller, Parameters, Refusal};
use super::site::{Notice, Question, Site};
use crate::actions::Action;
use crate::actions::scope::{FOREIGN, Scope, check_queue, check_worker};
use crate::answers::waiting::Scheduled;
use crate::collect::depths::{depth, limited};
use crate::history::{Filter, State as TaskState, Term, tasks};
use crate::monitor::Monitor;
use crate::text::{count, counted};

/// The most tasks in one action. Workers remember no more revoked ids.
const MAX_TASKS: usize = 50_000;
/// How long the answer waits for an action. One that takes longer goes on, and its notice changes at its end.
const MAX_WAIT: Duration = Duration::from_secs(5);

/// Handles a button: runs its action, or redirects to the question that confirms it.
pub(super) async fn start(
    State(site): State<Arc<Site>>,
    Extension(caller): Extension<Caller>,
    form: Parameters,
) -> Page {
    let back = form.get("back").filter(|path| is_own_path(path)).unwrap_or("/").to_owned();
    let target = || form.required("target").map(str::to_owned);
    let refuse = |text| Ok(go_back(&site, &back, &site.notices.add(Notice { text, is_error: true })));
    let confirm = |action, title, detail: &str, button: &str| {
        let (details, button) = (vec![detail.to_owned()], button.to_owned());
        Ok(pose(&site, Question { action, title, details, button, back: back.clone() }))
    };
    let action = match form.required("do")? {
        verb @ ("retry" | "retry-all" | "revoke" | "revoke-all" | "dismiss" | "dismiss-all") => {
            return match about_tasks(&site.monitor, verb, &form, back.clone()).await? {
                Ok(question) => Ok(pose(&site, question)),
                Err(text) => refuse(text),
            };
        }
        "revoke-countdown" => {
            let id = form.required("id")?;
            if let Err(error) = check_queue(&site.monitor, form.required("queue")?) {
                return refuse(format!("Cannot revoke {id}: {error}."));
            }
            let detail = "Workers discard it instead of running it. This cannot be undone.";
            return confirm(
                Action::RevokeCountdown(id.to_owned()),
                format!("Revoke {id}?"),
                detail,
                "Revoke",
            );
        }
        "purge" => {
            let queue = target()?;
            if let Err(error) = check_queue(&site.monitor, &queue) {
                return refuse(format!("Cannot purge {queue}: {error}."));
            }
            let client = &site.monitor.client;
            let messages = match (depth(client, &queue).await, Scheduled::count(client, &queue).await) {
                (Ok(depth), Ok(scheduled)) => {
                    // A purge also deletes the queue's countdowns, and its tasks that wait in the limit store.
                    counted(depth + scheduled + limited(client).await.waiting_in(&queue), "message")
                }
                _ => "all messages".to_owned(),
            };
            let title = format!("Delete {messages} from {queue}?");
            let detail = "This deletes all messages that are waiting in the queue. It cannot be undone.";
            return confirm(Action::Purge(queue), title, detail, "Purge");
        }
        "shutdown" => {
            let worker = target()?;
            if let Err(error) = check_worker(&site.monitor, &worker).await {
                return refuse(format!("Cannot shut down {worker}: {error}."));
            }
            let title = format!("Shut down {worker}?");
            let detail = "It finishes its running tasks first. The monitor cannot start it again.";
            return confirm(Action::Shutdown(worker), title, detail, "Shut down");
        }
        "free-key" => {
            let detail = "Its next call runs, even if the task that has the key still does.";
            return confirm(Action::FreeKey(target()?), format!("Free {}?", target()?), detail, "Free");
        }
        "cancel-key" => {
            let title = format!("Cancel all tasks that wait for {}?", target()?);
            let detail = "They are revoked, and running ones go on. This cannot be undone.";
            return confirm(Action::CancelKey(target()?), title, detail, "Revoke them");
        }
        "pause" => Action::Pause(target()?),
        "resume" => Action::Resume(target()?),
        "grow" => Action::Grow(target()?),
        "shrink" => Action::Shrink(target()?),
        "enable-events" => Action::EnableEvents,
        "pause-entry" => Action::Schedule(Operation::Pause, target()?),
        "resume-entry" => Action::Schedule(Operation::Resume, target()?),
        "run-entry" => {
            let id = target()?;
            let entry = site.monitor.live().schedule.entries.iter().find(|entry| entry.id == id).cloned();
            let Some(record) = entry.map(|entry| entry.record) else {
                return refuse("Cannot run the entry: it is no longer in the schedule.".to_owned());
            };
            let title = format!("Run {} now?", record.name);
            let detail = format!("This sends {} once. Its next run stays as it is.", record.task);
            return confirm(Action::Schedule(Operation::Run, id), title, &detail, "Run now");
        }
        _ => return Err(Refusal::new(StatusCode::BAD_REQUEST, "There is no such action")),
    };
    Ok(run(site, caller, action, &back).await)
}

#[derive(Template)]
#[template(path = "confirm.html")]
struct Confirmation {
    frame: Frame,
    question: Question,
    can_terminate: bool,
}

/// Shows the question that is stored under a token. The page is `still`: the browser does not reload it.
pub(super) async fn ask(State(site): State<Arc<Site>>, Path(token): Path<String>, frame: Frame) -> Page {
    let Some(question) = site.questions.get(&token) else { return expired(frame) };
    let can_terminate = matches!(question.action, Action::Revoke { .. });
    render(&Confirmation { frame: frame.titled("Confirm", "").still(), question, can_terminate })
}

/// Runs the confirmed action. That removes its question, so a second click does nothing.
pub(super) async fn confirm(
    State(site): State<Arc<Site>>,
    Path(token): Path<String>,
    Extension(caller): Extension<Caller>,
    frame: Frame,
    form: Parameters,
) -> Page {
    let Some(Question { mut action, back, .. }) = site.questions.take(&token) else { return expired(frame) };
    if let Action::Revoke { terminate, .. } = &mut action {
        *terminate = form.flag("terminate")?;
    }
    Ok(run(site, caller, action, &back).await)
}

fn expired(frame: Frame) -> Page {
    let text = "This action has already been carried out, or has expired.";
    message(frame, StatusCode::GONE, "Nothing to confirm", text)
}

/// The question about the selected tasks, or with `-all` about those that match the filter. The inner error says why
/// there is nothing to do.
async fn about_tasks(
    monitor: &Monitor,
    verb: &str,
    form: &Parameters,
    back: String,
) -> Result<Result<Question, String>, Refusal> {
    let (is_retry, is_dismissal) = (verb.starts_with("retry"), verb.starts_with("dismiss"));
    let filters = match verb.ends_with("-all") {
        true => Filter::parse(form.get("q").unwrap_or_default(), now()).map(|filter| vec![filter]),
        false => Ok(form.all("id").map(|id| Filter(vec![Term::Id("id", id.to_owned())])).collect()),
    };
    let filters = filters.map_err(|reason| Refusal(StatusCode::BAD_REQUEST, reason))?;
    let states = match is_retry || is_dismissal {
        true => vec![TaskState::Failed],
        false => {
            TaskState::ALL.into_iter().map(|(state, ..)| state).filter(|state| !state.is_final()).collect()
        }
    };
    let mut fitting = vec![Term::State(states), Term::Retried(false)];
    fitting.extend(is_dismissal.then_some(Term::Dismissed(false)));
    // If the monitor knows its app (`deployment`), the scope leaves out the tasks of other apps. A dismissal needs no
    // scope, because it changes only this history.
    let scope = monitor.client.deployment.as_ref().filter(|_| !is_dismissal).map(|_| Scope::of(monitor));
    // Finds the row numbers (`seqs`) of the tasks, and counts those with a kept message and those of other apps.
    let find = move |db: &rusqlite::Connection| {
        let (mut seqs, mut is_partial) = (Vec::new(), false);
        for mut filter in filters {
            filter.0.extend(fitting.clone());
            // The search starts at the newest row (before `i64::MAX`), and is partial if it takes over 20 s.
            let found = tasks::find(db, &filter, i64::MAX, MAX_TASKS + 1, Duration::from_secs(20))?;
            is_partial |= found.is_partial || found.seqs.len() > MAX_TASKS;
            seqs.extend(found.seqs.into_iter().take(MAX_TASKS));
        }
        seqs.sort_unstable();
        seqs.dedup();
        let found = seqs.len();
        if let Some(scope) = scope {
            let mut own = Vec::new();
            for some in seqs.chunks(500) {
                // A task of unknown origin stays only for a retry, which learns its queue later and checks it then.
                let tasks = tasks::by_seq(db, some)?.into_iter();
                own.extend(
                    tasks.filter(|task| scope.owns_task(task).unwrap_or(is_retry)).map(|task| task.seq),
                );
            }
            seqs = own;
        }
        Ok((tasks::count_kept(db, &seqs)?, (found - seqs.len()) as u64, seqs, is_partial))
    };
    let (kept, foreign, seqs, is_partial) = monitor.history.read(find).await?;
    let (total, tasks) = (seqs.len() as u64, counted(seqs.len() as u64, "task"));
    let mut details =
        Vec::from_iter(is_partial.then(|| "More tasks may match. These are the newest.".to_owned()));
    let left_out = format!("Left out {} whose queue {FOREIGN}.", counted(foreign, "task"));
    details.extend((foreign > 0).then(|| left_out.clone()));
    if total == 0 {
        return Ok(Err(match verb.trim_end_matches("-all") {
            _ if foreign > 0 => left_out,
            "dismiss" => "Nothing to dismiss: choose tasks that have failed.".to_owned(),
            "retry" => "Nothing to retry: choose tasks that have failed and were not retried yet.".to_owned(),
            _ => "Nothing to revoke: choose tasks that have not finished.".to_owned(),
        }));
    }
    let (action, verb) = if is_dismissal {
        details.push("They leave the failures and the overview. The tasks stay in the history, and can still be retried.".to_owned());
        (Action::Dismiss(seqs), "Dismiss")
    } else if is_retry {
        details.extend(retry_details(monitor, kept, total));
        (Action::Retry(seqs), "Retry")
    } else {
        details.push("Workers discard them instead of running them. This cannot be undone.".to_owned());
        (Action::Revoke { tasks: seqs, terminate: false }, "Revoke")
    };
    let button = format!("{verb} {tasks}");
    Ok(Ok(Question { action, title: format!("{button}?"), details, button, back }))
}

/// What a retry sends for `total` tasks, of which `kept` have their original messages.
fn retry_details(monitor: &Monitor, kept: u64, total: u64) -> Vec<String> {
    let share = |part| match (part == total, total) {
        (true, 1) => "this task".to_owned(),
        (true, _) => "these tasks".to_owned(),
        _ => format!("{} of them", count(part)),
    };
    let mut details = vec![
        "A retried task runs under a new id. A chord that failed because of it stays failed.".to_owned(),
    ];
    if kept > 0 {
        details.push(format!("The original message is kept for {}.", share(kept)));
    }
    if kept < total {
        let fallback = if monitor.client.app.has_results() {
            "Such a task is sent only if its result has the arguments (result_extended), and without its chain, \
             callbacks, priority and headers."
        } else {
            "Such a task cannot be sent, because events hold only a shortened form of its arguments."
        };
        details.push(format!("No original message is known for {}. {fallback}", share(total - kept)));
    }
    details
}

/// Stores a question, and redirects to its page.
fn pose(site: &Site, question: Question) -> Response {
    Redirect::to(&format!("{}/confirm/{}", site.monitor.options.base(), site.questions.add(question)))
        .into_response()
}

/// Runs an action, and redirects to `back`. It runs in a Tokio task, so that a browser that leaves does not stop it
/// halfway.
async fn run(site: Arc<Site>, caller: Caller, action: Action, back: &str) -> Response {
    let what = action.describe();
    tracing::info!("{caller}: {what}");
    let token = site.notices.add(Notice { text: format!("Still working: {what}."), is_error: false });
    let (shared, key) = (site.clone(), token.clone());
    let running = tokio::spawn(async move {
        let notice = match action.run(&shared.monitor).await {
            Ok(text) => Notice { text, is_error: false },
            Err(error) => {
                tracing::warn!("{caller}: cannot {what}: {:?}", error.to_string());
                Notice { text: format!("Cannot {what}: {error}."), is_error: true }
            }
        };
        shared.notices.set(&key, notice);
    });
    let _ = tokio::time::timeout(MAX_WAIT, running).await;
    go_back(&site, back, &token)
}

fn go_back(site: &Site, back: &str, notice: &str) -> Response {
    let separator = if back.contains('?') { '&' } else { '?' };
    Redirect::to(&format!("{}{back}{separator}notice={notice}", site.monitor.options.base())).into_response()
}

/// Whether a redirect to this path stays on the monitor. Browsers take `//host` and `/\host` for other sites.
fn is_own_path(path: &str) -> bool {
    path.starts_with('/')
        && !path.starts_with("//")
        && path.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\')
}
