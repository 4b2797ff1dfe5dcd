//! Has the main process look up results that their child cannot confirm. A child that does not wait for the result
//! store answers twice: when it has sent the result, and when the store has replied. It reads that reply only between
//! jobs.
//!
//! | the child | what settles the task |
//! |---|---|
//! | is idle, or runs short jobs | its second answer |
//! | runs a long job | the main process finds the result in the store, or else the second answer after that job |
//! | has died | the main process finds the result, which the messenger stores once more |
//!
//! A missing result proves nothing, because its caller may have forgotten it, so the task counts as succeeded.

use std::sync::Arc;
use std::time::Instant;

use super::child_tracker::ChildTracker;
use super::job::Token;
use super::requests::HeldRequest;
use super::state::{SharedState, State};
use super::unconfirmed::LOOK_UP_AFTER;
use crate::host::{HostError, MainProcess};

/// How often the pause between two attempts doubles.
const MAX_DOUBLINGS: u32 = 7;
/// After so many attempts, a missing result counts as forgotten by its caller. The attempts are over before the worker
/// would record the task as running in the recovery log.
const MISSES: u32 = 2;

/// Asks the main process about overdue results, until all are confirmed.
/// `turn` carries out what the scheduler wants.
pub(super) async fn look_up_overdue(
    state: Arc<SharedState>,
    main: Arc<MainProcess>,
    tracker: ChildTracker,
    turn: impl Fn(),
) {
    loop {
        tokio::time::sleep(LOOK_UP_AFTER).await;
        loop {
            let Some((token, held)) = next_overdue(&mut state.lock()) else { break };
            let info = &held.request.info;
            let is_stored = main.confirm(&info.headers.task, &info.headers.id).await;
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

/// Takes the most overdue request of a child that is busy or dead. An idle child waits for the store itself.
fn next_overdue(state: &mut State) -> Option<(Token, HeldRequest)> {
    let (State { unconfirmed, processes, .. }, now) = (state, Instant::now());
    let cannot_answer = |id| processes.get(id).is_none() || !processes.running(id).is_empty();
    let overdue =
        unconfirmed.tasks.iter_mut().filter(|(_, task)| task.due <= now && cannot_answer(task.child));
    let (token, task) = overdue.min_by_key(|(token, task)| (task.due, **token))?;
    Some((*token, task.held.take()?))
}

/// Settles a request after a look-up, or schedules another one. The request is also settled if the child's second
/// answer has arrived meanwhile (`is_final`). If the main process has ended, no confirmation is possible any more.
fn conclude(
    tracker: &ChildTracker,
    state: &mut State,
    token: Token,
    held: HeldRequest,
    is_stored: Result<bool, HostError>,
) {
    let Some(mut task) = state.unconfirmed.tasks.remove(&token) else { return };
    if matches!(is_stored, Ok(true)) {
        state.unconfirmed.values.remove(&token);
    }
    match is_stored {
        _ if task.is_final => tracker.settle(held, task.answer),
        Ok(true) => tracker.settle(held, task.answer),
        Ok(false) if task.attempts >= MISSES => tracker.settle(held, task.answer),
        Ok(_) | Err(HostError::Refused(_)) => {
            task.attempts += 1;
            (task.held, task.due) =
                (Some(held), Instant::now() + LOOK_UP_AFTER * (1 << task.attempts.min(MAX_DOUBLINGS)));
            state.unconfirmed.tasks.insert(token, task);
        }
        Err(_) => tracker.settler.give_up_confirming(held, task.answer),
    }
}
