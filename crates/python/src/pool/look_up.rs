//! Has the main process look up results that their child cannot confirm.
//!
//! | the child | what settles the task |
//! |---|---|
//! | is idle, or runs short jobs | its second answer |
//! | runs a long job | the main process finds the result in the store, or else the second answer after that job |
//! | has died | the main process finds the result |
//!
//! If the result of a dead child is missing, a late task runs again and a part of a group is lost with its process. Any
//! other task counts as succeeded: its caller has far more likely forgotten the result than the store lost it at that moment.

use std::sync::Arc;
use std::time::Instant;

use super::child_tracker::ChildTracker;
use super::job::Token;
use super::requests::HeldRequest;
use super::state::{SharedState, State};
use super::unconfirmed::PATIENCE;
use super::unfinished::Unfinished;
use crate::host::{HostError, MainProcess};
use crate::task_call::TaskCall;

/// How often the pause between two attempts doubles.
const MAX_DOUBLINGS: u32 = 7;
/// After so many attempts, the result of a dead child is not on its way any more.
const ATTEMPTS: u32 = 5;

/// Asks the main process about overdue results, until all are confirmed.
/// `turn` carries out what the scheduler wants.
pub async fn look_up_overdue(
    state: Arc<SharedState>,
    main: Arc<MainProcess>,
    tracker: ChildTracker,
    turn: impl Fn(),
) {
    loop {
        tokio::time::sleep(PATIENCE).await;
        loop {
            let Some((token, held)) = next_overdue(&mut state.lock()) else { break };
            let settings = &tracker.parts.settings;
            let is_stored = match TaskCall::new(&held.request.info, &settings.hostname, &settings.accept) {
                Ok(call) => main.confirm(&call.as_call()).await,
                Err(_) => Ok(false),
            };
            conclude(&tracker, &mut state.lock(), token, held, is_stored);
            turn();
        }
        let unconfirmed = &mut state.lock().unconfirmed;
        unconfirmed.is_watched = !unconfirmed.tasks.is_empty();
        if !unconfirmed.is_watched {
            return;
        }
    }
}

/// A child that runs no job waits for the store itself, and the main process would only wait with it.
fn next_overdue(state: &mut State) -> Option<(Token, HeldRequest)> {
    let (State { unconfirmed, processes, .. }, now) = (state, Instant::now());
    let cannot_answer = |id| {
        processes
            .get(id)
            .is_none_or(|child| !child.reported().has_outage && !processes.running(id).is_empty())
    };
    let overdue =
        unconfirmed.tasks.iter_mut().filter(|(_, task)| task.due <= now && cannot_answer(task.child));
    let (token, task) = overdue.min_by_key(|(token, task)| (task.due, **token))?;
    Some((*token, task.held.take()?))
}

fn conclude(
    tracker: &ChildTracker,
    state: &mut State,
    token: Token,
    held: HeldRequest,
    is_stored: Result<bool, HostError>,
) {
    let Some(mut task) = state.unconfirmed.tasks.remove(&token) else { return };
    let (info, has_died) = (held.request.info.clone(), state.processes.get(task.child).is_none());
    match is_stored {
        _ if task.is_final => tracker.settle(held, task.answer),
        Ok(true) => tracker.settle(held, task.answer),
        Ok(false) if has_died && task.attempts >= ATTEMPTS => {
            let text = "Worker exited prematurely: the result has not reached the store.";
            tracing::warn!("The process of {} has died, and its result is lost or forgotten", info.label());
            match (info.policy.acks_late, &info.headers.group) {
                (true, _) => state.submit(held),
                (false, Some(_)) => tracker.settler.settle_soon(held, Unfinished::Lost(text.to_owned())),
                (false, None) => tracker.settle(held, task.answer),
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
