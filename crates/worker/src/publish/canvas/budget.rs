//! Keeps the wait for many results linear under tokio's cooperative budget.
//!
//! A task that has spent its budget of 128 operations finds every channel pending. `FuturesUnordered` does not notice
//! that, and polls all its futures in vain before the task yields. It does stop at futures that wake themselves.

use std::future::poll_fn;
use std::task::Poll;

use tokio::task::coop::has_budget_remaining;

/// Wraps one of many futures that are polled together, so that their task yields as soon as its budget is spent.
pub fn within_budget<F: Future>(future: F) -> impl Future<Output = F::Output> {
    let mut future = Box::pin(future);
    poll_fn(move |context| {
        if has_budget_remaining() {
            return future.as_mut().poll(context);
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
}
