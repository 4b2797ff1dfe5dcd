//! Acknowledges very short early tasks in batches.
//!
//! An *early* task, one without `acks_late`, starts only when its acknowledgement is sent, or a kill would repeat it. A very
//! short one would wait longer than it runs, so the tasks behind it are acknowledged with it. From then on they count as
//! started: they do not return to their queue, and end with their worker.

use super::load::Loaded;
use super::run_queue::RunQueue;
use crate::base::wall;
use crate::request::Request;

/// The most tasks that a kill loses before they have run.
const BATCH: usize = 64;

/// Returns when the acknowledgement of `first` has left, if that is a very short early task.
pub(super) async fn ack_batch(first: &mut Request, queue: &RunQueue<(Box<Request>, Loaded)>, pid: u32) {
    if !joins_batch(first) {
        return;
    }
    let now = wall::now();
    let ack = |request: &mut Request| {
        request.info.progress.start(now, pid);
        request.ack_early(/* at_once */ false);
    };
    queue.with_waiting(|waiting| {
        let behind = waiting.iter_mut().map(|(request, _)| &mut **request).take(BATCH - 1);
        std::iter::once(&mut *first).chain(behind.take_while(|request| joins_batch(request))).for_each(ack);
    });
    first.until_ack_is_sent().await;
}

/// The loss of a member of a group could hang a chord.
fn joins_batch(request: &Request) -> bool {
    let info = &request.info;
    !info.policy.acks_late
        && !info.is_settled()
        && info.headers.group.is_none()
        && info.task.task.pace.is_short()
        && request.may_start()
}
