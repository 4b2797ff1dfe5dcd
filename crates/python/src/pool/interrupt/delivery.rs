//! How an interrupt gets to the child: as a signal to its process, or as a message to its event loop.

use std::time::{Duration, Instant};

use crate::host::{Cancel, HostError, Signal};
use crate::pool::job::{ChildId, Token};
use crate::pool::state::State;

/// How long a process has to unwind its task before it is killed.
pub(super) const UNWIND_TIMEOUT: Duration = Duration::from_millis(100);

/// Sends a signal that the process heeds only while it runs this job. Every signal but `USR1` ends a forked process, too.
pub(super) fn signal(state: &mut State, id: ChildId, token: Token, signal: Signal) {
    if signal != Signal::USR1 {
        keep_permit(state, id, token);
    }
    if let Some(process) = state.processes.get_mut(id) {
        process.is_interrupted |= signal != Signal::USR1 && !process.child.is_main_process();
        let _ = process.child.signal(signal, token); // it may have ended by itself
    }
}

/// Ends a job. A forked process ends with it, together with its process group, and its other jobs go to other children.
pub(super) fn end_job(state: &mut State, id: ChildId, token: Token, timeout: Duration) {
    keep_permit(state, id, token);
    state.take_back(id);
    let Some(child) = state.processes.get(id) else { return };
    if !child.signal_group(Signal::TERM, token) {
        let _ = child.signal(Signal::TERM, token); // it may have ended by itself
    }
    if !child.is_main_process() {
        state.scheduler.kill_at(id, Instant::now() + timeout);
    }
}

/// Keeps the job's permit of a concurrency limit until its code has stopped, although its request is settled at once.
fn keep_permit(state: &mut State, id: ChildId, token: Token) {
    let permit = state.requests.get(token).and_then(|held| held.request.keep_permit());
    if let Some((process, permit)) = state.processes.get_mut(id).zip(permit) {
        process.permits.insert(token, permit);
    }
}

/// Cancels coroutines. Returns false if their process takes no message at the moment.
pub(super) fn cancel(state: &State, id: ChildId, tokens: &[Token], how: Cancel<'_>) -> bool {
    let child = state.processes.get(id);
    !child.is_some_and(|child| matches!(child.cancel(tokens, how), Err(HostError::Busy)))
}
