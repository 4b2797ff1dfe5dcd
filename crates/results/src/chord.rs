//! The data with which chords are counted (`celery/backends/redis.py`, `on_chord_part_return`).
//!
//! A *part* is a task of a chord's header. The worker that counts the last one gets the *claim*, a lease on calling the
//! body. If that worker dies, its part is delivered again, and the next worker gets the claim when it has expired.

use std::time::Duration;

use celeriac_protocol::{State, TaskMeta, Value};

use crate::Error;

/// How long a worker's claim to call the body of a chord lasts, unless the worker renews it.
pub const CHORD_CLAIM: Duration = Duration::from_secs(10);
/// The claimant of callers that name none. They all share one claim, so they do not wait for each other.
pub(crate) const ANONYMOUS: &str = "";
/// The delay between two checks whether another worker has called the body of a chord.
const CLAIM_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// A task of a chord's header that has ended.
#[derive(Debug, Clone, Copy)]
pub struct ChordPart<'a> {
    /// The id of the header's group, which identifies the chord.
    pub group: &'a str,
    /// The task's position in the header. Tasks without one come last.
    pub index: Option<i64>,
    /// The task's id.
    pub id: &'a str,
    /// Its final state.
    pub state: &'a State,
    /// Its return value, or the dict of its exception.
    pub result: &'a Value,
    /// Whether the part may be counted already, because its message was delivered again or the store did not
    /// answer. It still counts once.
    pub again: bool,
}

/// The header of a chord whose parts have all ended.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct ChordHeader {
    /// The id, state and result of each part, in their order.
    pub parts: Vec<TaskMeta>,
    /// If the header contains groups: the structure of its results, to be read by [`Saved`](crate::Saved).
    pub saved: Option<Value>,
}

/// The answer of a store to a worker that wants to call the body of a chord. `Granted` has what the call needs.
#[derive(Debug, Clone)]
pub(crate) enum Claim<T> {
    Granted(T),
    /// Another worker has the claim.
    Taken,
    /// Parts are missing, or the body was called.
    Needless,
}

impl<T> Claim<T> {
    /// Repeats `ask` while another worker has the claim, so that this worker takes over if the other one has died.
    /// Returns the content of `Granted`, or `None` if there is no body to call.
    pub(crate) async fn wait<F>(mut ask: impl FnMut() -> F) -> Result<Option<T>, Error>
    where
        F: Future<Output = Result<Self, Error>>,
    {
        loop {
            match ask().await? {
                Claim::Granted(granted) => return Ok(Some(granted)),
                Claim::Taken => tokio::time::sleep(CLAIM_CHECK_INTERVAL).await,
                Claim::Needless => return Ok(None),
            }
        }
    }
}

impl ChordPart<'_> {
    /// The part as [`ChordHeader`] lists it.
    pub(crate) fn meta(&self) -> TaskMeta {
        let (state, result) = (self.state.clone(), self.result.clone());
        TaskMeta { id: self.id.to_owned(), state, result, ..TaskMeta::default() }
    }

    /// Orders the parts of a chord.
    pub(crate) fn position(&self) -> i64 {
        self.index.unwrap_or(i64::MAX)
    }
}
