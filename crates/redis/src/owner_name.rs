//! The name of an owner. That of a worker tells all others when they may take its messages.
//!
//! ```text
//! celeriac-RANDOM                         a client: after 6 s of silence
//! celeriac-PLACE-PROCESS-NUMBER-SECONDS   a worker: after so many seconds, or once a connection of that place misses the process
//! ```
//!
//! A *place* is a machine or pod. Its processes can tell for certain whether another one has ended, by that one's [`Presence`].

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use celeriac_broker::LeaseTerms;
use celeriac_broker::presence::{self, Presence};
use uuid::Uuid;

/// The hex digits of a place and of a process. Every lease has the name in its tag.
const DIGITS: usize = 16;

/// A closed connection proves no death, so the presence lasts as long as the process.
static PROCESS: LazyLock<(String, Option<Presence>)> = LazyLock::new(|| {
    let (high, low) = Uuid::new_v4().as_u64_pair();
    let id = format!("{:016x}", high ^ low);
    let presence = Presence::claim(&id);
    (id, presence)
});

/// A new name. With `terms`, it is that of a worker. One without a place is never certain to be dead.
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

/// The silence that an owner may keep beyond the usual one: none, unless it is a worker that may be alive.
pub(crate) fn allowed_silence(owner: &str) -> Duration {
    allowed_silence_at(place().as_deref(), owner)
}

/// The same for a caller that knows its [`place`], which takes three files to find out.
pub(crate) fn allowed_silence_at(place: Option<&str>, owner: &str) -> Duration {
    let is_gone = |at: &str, process| place == Some(at) && Presence::claim(process).is_some();
    parse(owner)
        .filter(|(at, process, _)| !is_gone(at, process))
        .map_or(Duration::ZERO, |(.., silence)| silence)
}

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
