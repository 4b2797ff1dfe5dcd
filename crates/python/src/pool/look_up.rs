//! Has the main process look up results that their child cannot confirm.
//!
//! | the child | what settles the task |
//! |---|---|
//! | is idle, or runs short jobs | its second answer |
//! | runs a long job | the main process finds the result in the store, or else the second answer after that job |
//! | has died | the main process finds the result, which the messenger stores once more |
//!
//! A missing result proves nothing, because its caller may have forgotten it, so the task counts as succeeded. Only a chord
//! shows that a write has not arrived. Its part is then lost with the child, or the chord would wait for ever.

use std::sync::Arc;
use std::time::Instant;

use super::child_tracker::ChildTracker;
use super::job::Token;
use super::requests::HeldRequest;
use super::state::{SharedState, State};
use super::unconfirmed::LOOK_UP_AFTER;
use super::unfinished::Unfinished;
use crate::host::{HostError, MainProcess};
use crate::task_call::TaskCall;

/// How often the pause between two attempts doubles.
const MAX_DOUBLINGS: u32 = 7;
/// After so many attempts, a missing result counts as forgotten. They end before recovery would record the task as running.
const MISSES: u32 = 2;
/// After so many attempts, the part of a dead child is not on its way any more.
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
        tokio::time::sleep(LOOK_UP_AFTER).await;
        loop {
            let Some((token, held)) = next_overdue(&mut state.lock()) else { break };
            let settings = &tracker.parts.settings;
            let is_stored = match TaskCall::new(&held.request.info, &settings.hostname, &settings.accept) {
                Ok(call) => main.confirm(&call.as_call()).await,
                Err(_) => Ok(None),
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
    let cannot_answer = |id| processes.get(id).is_none() || !processes.running(id).is_empty();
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
    is_stored: Result<Option<bool>, HostError>,
) {
    let Some(mut task) = state.unconfirmed.tasks.remove(&token) else { return };
    let has_died = state.processes.get(task.child).is_none();
    if matches!(is_stored, Ok(Some(true))) {
        state.unconfirmed.values.remove(&token);
    }
    match is_stored {
        _ if task.is_final => tracker.settle(held, task.answer),
        Ok(Some(true)) => tracker.settle(held, task.answer),
        Ok(None) if task.attempts >= MISSES => tracker.settle(held, task.answer),
        Ok(Some(false)) if has_died && task.attempts >= ATTEMPTS => {
            let text = "Worker exited prematurely: the result has not reached its chord.";
            tracker.settler.settle_soon(held, Unfinished::Lost(text.to_owned()));
        }
        Ok(_) | Err(HostError::Refused(_)) => {
            task.attempts += 1;
            (task.held, task.due) =
                (Some(held), Instant::now() + LOOK_UP_AFTER * (1 << task.attempts.min(MAX_DOUBLINGS)));
            state.unconfirmed.tasks.insert(token, task);
        }
        Err(_) => tracker.settler.give_up_confirming(held, task.answer),
    }
}
