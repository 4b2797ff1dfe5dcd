//! Names an *owner*: a connection that holds leases. The name tells other workers when they may requeue its messages.
//!
//! ```text
//! celeriac-RANDOM                         a client: after the least silence that `owner/verdict.rs` demands
//! celeriac-PLACE-PROCESS-NUMBER-SECONDS   a worker: after SECONDS of silence, or sooner if PROCESS has ended
//! ```
//!
//! NUMBER counts the connections of the process. A *place* is a machine or pod. Each worker binds a socket there, its
//! [`Presence`], which the kernel frees at its exit. Whoever can bind that name knows that the worker has ended.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use celeriac_broker::LeaseTerms;
use celeriac_broker::presence::{self, Presence};
use uuid::Uuid;

/// The hex digits of a place and of a process. Every lease has the name in its tag.
const DIGITS: usize = 16;

/// The random id of this process, and its presence. That outlasts each connection, since the process may reconnect.
static PROCESS: LazyLock<(String, Option<Presence>)> = LazyLock::new(|| {
    let (high, low) = Uuid::new_v4().as_u64_pair();
    let id = format!("{:016x}", high ^ low);
    let presence = Presence::claim(&id);
    (id, presence)
});

/// A new name, which is a worker's if it has `terms`. Without `returns_early` or a presence, PLACE stays empty, so
/// others always wait the full time.
pub(crate) fn create(prefix: &str, terms: Option<LeaseTerms>) -> String {
    static CONNECTIONS: AtomicU64 = AtomicU64::new(0);
    let Some(LeaseTerms { lost_after, returns_early, .. }) = terms else {
        return format!("{prefix}{}", Uuid::new_v4().simple());
    };
    let (process, presence) = &*PROCESS;
    let place = presence.as_ref().filter(|_| returns_early).and(place()).unwrap_or_default();
    let number = CONNECTIONS.fetch_add(1, Ordering::Relaxed);
    format!("{prefix}{place}-{process}-{number}-{}", lost_after.as_secs())
}

pub(crate) fn is_worker(owner: &str) -> bool {
    parse(owner).is_some()
}

/// The SECONDS of a worker's name. Zero for a client, and for a worker whose process is known to have ended.
pub(crate) fn allowed_silence(owner: &str) -> Duration {
    allowed_silence_at(place().as_deref(), owner)
}

/// The same for a caller that already has its [`place`], since finding that reads three files.
pub(crate) fn allowed_silence_at(place: Option<&str>, owner: &str) -> Duration {
    let is_gone = |at: &str, process| place == Some(at) && Presence::claim(process).is_some();
    parse(owner)
        .filter(|(at, process, _)| !is_gone(at, process))
        .map_or(Duration::ZERO, |(.., silence)| silence)
}

/// PLACE, PROCESS and SECONDS of a worker's name; `None` for a client's.
fn parse(owner: &str) -> Option<(&str, &str, Duration)> {
    let [_, place, process, _, seconds] = owner.split('-').collect::<Vec<_>>()[..] else { return None };
    Some((place, process, Duration::from_secs(seconds.parse().ok()?)))
}

pub(crate) fn place() -> Option<String> {
    Some(presence::place()?.get(..DIGITS)?.to_owned())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn only_a_worker_that_may_be_alive_gets_its_time() {
        let minute = Duration::from_secs(60);
        let alive = create("celeriac-", Some(minute.into()));
        let gone = alive.replace(&PROCESS.0, "0");
        let elsewhere = gone.replace(&place().unwrap(), "0");
        let mut terms = LeaseTerms::from(minute);
        terms.returns_early = false;
        let unplaced = create("celeriac-", Some(terms)).replace(&PROCESS.0, "0");
        let names = [alive, elsewhere, unplaced, gone, create("celeriac-", None), "----x".to_owned()];
        assert_eq!(names.map(|name| allowed_silence(&name).as_secs()), [60, 60, 60, 0, 0, 0]);
    }
}
