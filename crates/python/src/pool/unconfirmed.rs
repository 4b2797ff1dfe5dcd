//! Tasks that have succeeded while their results are on the way to the store (`python/celeriac/fast/deferred.py`).
//!
//! | the child | what settles the task |
//! |---|---|
//! | is idle, or runs short jobs | its second answer |
//! | runs a long job | the main process finds the result in the store, or else the second answer after that job |
//! | has died | the main process finds the result |
//!
//! If the result of a dead child is missing, a late task runs again and a part of a group is lost with its process. Any
//! other task counts as succeeded: its caller has far more likely forgotten the result than the store lost it at that moment.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::driver::Driver;
use super::job::{ChildId, Token};
use super::requests::HeldRequest;
use super::state::State;
use super::unfinished::Unfinished;
use crate::host::{Answer, HostError};
use crate::task_call::TaskCall;

/// How long a second answer may take before the store is asked. The time doubles with each attempt.
const PATIENCE: Duration = Duration::from_millis(50);
const MAX_DOUBLINGS: u32 = 7;
/// After so many attempts, the result of a dead child is not on its way any more.
const ATTEMPTS: u32 = 5;

/// The tasks that wait for their second answer.
#[derive(Default)]
pub struct Unconfirmed {
    tasks: HashMap<Token, Task>,
    /// Whether [`look_up_overdue`] runs.
    is_watched: bool,
}

struct Task {
    child: ChildId,
    /// `None` while the main process is asked. A second answer has to wait then, because that may be sending a chord's body.
    held: Option<HeldRequest>,
    answer: Answer,
    is_final: bool,
    due: Instant,
    attempts: u32,
}

impl Unconfirmed {
    pub fn insert(&mut self, child: ChildId, held: HeldRequest, answer: Answer) {
        let (token, due) = (answer.token, Instant::now() + PATIENCE);
        self.tasks.insert(token, Task { child, held: Some(held), answer, is_final: false, due, attempts: 0 });
    }

    pub fn contains(&self, token: Token) -> bool {
        self.tasks.contains_key(&token)
    }

    /// Takes another answer for a task. Returns the request and its outcome if it can be settled now.
    pub fn answered(&mut self, answer: Answer) -> Option<(HeldRequest, Answer)> {
        let token = answer.token;
        let task = self.tasks.get_mut(&token).filter(|task| !task.is_final && !answer.is_unconfirmed())?;
        task.is_final = true;
        if !answer.is_confirmation() {
            task.answer = Answer { runtime: task.answer.runtime, ..answer };
        }
        let held = task.held.take()?;
        Some((held, self.tasks.remove(&token)?.answer))
    }

    /// Returns true if the caller has to start [`look_up_overdue`].
    pub fn needs_watcher(&mut self) -> bool {
        !self.tasks.is_empty() && !std::mem::replace(&mut self.is_watched, true)
    }

    /// The worker ends at once. Another worker looks their results up.
    pub fn abandon(&mut self) {
        let held = self.tasks.drain().filter_map(|(_, task)| task.held);
        held.filter(|held| !held.request.info.policy.acks_late)
            .for_each(|held| held.request.info.progress.abandon());
    }
}

/// Asks the main process about overdue results, until all are confirmed.
pub async fn look_up_overdue(driver: Arc<Driver>) {
    loop {
        tokio::time::sleep(PATIENCE).await;
        loop {
            let Some((token, held)) = next_overdue(&mut driver.state.lock()) else { break };
            let settings = &driver.tracker.parts.settings;
            let is_stored = match TaskCall::new(&held.request.info, &settings.hostname, &settings.accept) {
                Ok(call) => driver.main.confirm(&call.as_call()).await,
                Err(_) => Ok(false),
            };
            conclude(&driver, &mut driver.state.lock(), token, held, is_stored);
            driver.turn();
        }
        let unconfirmed = &mut driver.state.lock().unconfirmed;
        unconfirmed.is_watched = !unconfirmed.tasks.is_empty();
        if !unconfirmed.is_watched {
            return;
        }
    }
}

/// A child that runs no job waits for the store itself, and the main process would only wait with it.
fn next_overdue(state: &mut State) -> Option<(Token, HeldRequest)> {
    let (State { unconfirmed, processes, .. }, now) = (state, Instant::now());
    let cannot_answer =
        |id| processes.get(id).is_none_or(|child| !child.has_outage() && !processes.running(id).is_empty());
    let overdue =
        unconfirmed.tasks.iter_mut().filter(|(_, task)| task.due <= now && cannot_answer(task.child));
    let (token, task) = overdue.min_by_key(|(token, task)| (task.due, **token))?;
    Some((*token, task.held.take()?))
}

fn conclude(
    driver: &Driver,
    state: &mut State,
    token: Token,
    held: HeldRequest,
    is_stored: Result<bool, HostError>,
) {
    let Some(mut task) = state.unconfirmed.tasks.remove(&token) else { return };
    let (info, has_died) = (held.request.info.clone(), state.processes.get(task.child).is_none());
    match is_stored {
        _ if task.is_final => driver.tracker.settle(held, task.answer),
        Ok(true) => driver.tracker.settle(held, task.answer),
        Ok(false) if has_died && task.attempts >= ATTEMPTS => {
            let text = "Worker exited prematurely: the result has not reached the store.";
            tracing::warn!("The process of {} has died, and its result is lost or forgotten", info.label());
            match (info.policy.acks_late, &info.headers.group) {
                (true, _) => state.submit(held),
                (false, Some(_)) => {
                    driver.tracker.settler.settle_soon(held, Unfinished::Lost(text.to_owned()))
                }
                (false, None) => driver.tracker.settle(held, task.answer),
            }
        }
        Ok(false) | Err(HostError::Refused(_)) => {
            task.attempts += 1;
            (task.held, task.due) =
                (Some(held), Instant::now() + PATIENCE * (1 << task.attempts.min(MAX_DOUBLINGS)));
            state.unconfirmed.tasks.insert(token, task);
        }
        // The main process has gone. A late task is delivered again.
        Err(_) if info.policy.acks_late => {}
        Err(_) => info.progress.abandon(),
    }
}
