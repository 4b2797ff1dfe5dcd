//! Counts the parts of chords in memory. The worker that counts the last part gets the *claim*, a lease on calling the
//! body. A finished chord stays as a mark, so that a part that is delivered `again` starts no new count.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use celeriac_protocol::TaskMeta;
use tokio::time::Instant;

use crate::chord::{CHORD_CLAIM, Claim};
use crate::{ChordHeader, ChordPart};

/// The chords by the id of their header. They expire like results.
#[derive(Default)]
pub(super) struct Chords {
    by_id: HashMap<String, Chord>,
    /// The number of chords at which the expired ones are deleted next.
    sweep_at: usize,
}

#[derive(Default)]
struct Chord {
    /// The parts by position and id, since several parts may have the same position.
    parts: BTreeMap<(i64, String), TaskMeta>,
    size: Option<usize>,
    /// Who calls the body, and until when.
    claim: Option<(String, Instant)>,
    is_done: bool,
    expiry: Option<Instant>,
}

impl Chords {
    pub(super) fn set_size(&mut self, group: &str, size: usize, expires: Option<Duration>) {
        self.open(group, expires).size = Some(size);
    }

    /// Counts a part. If all parts are counted then, `claimant` gets the claim, unless another worker has it.
    pub(super) fn count(
        &mut self,
        part: &ChordPart<'_>,
        claimant: &str,
        expires: Option<Duration>,
    ) -> Claim<ChordHeader> {
        if part.again && self.is_done(part.group) {
            return Claim::Needless;
        }
        let chord = self.open(part.group, expires);
        chord.parts.insert((part.position(), part.id.to_owned()), part.meta());
        if chord.size != Some(chord.parts.len()) {
            Claim::Needless
        } else if chord.claim(claimant) {
            Claim::Granted(ChordHeader { parts: chord.parts.values().cloned().collect(), saved: None })
        } else {
            Claim::Taken
        }
    }

    pub(super) fn renew(&mut self, group: &str, claimant: &str, expires: Option<Duration>) -> Claim<()> {
        if self.is_done(group) {
            Claim::Needless
        } else if self.open(group, expires).claim(claimant) {
            Claim::Granted(())
        } else {
            Claim::Taken
        }
    }

    pub(super) fn finish(&mut self, group: &str, expires: Duration) {
        let chord = self.open(group, Some(expires));
        *chord = Chord { is_done: true, expiry: chord.expiry, ..Chord::default() };
    }

    fn is_done(&self, group: &str) -> bool {
        self.by_id.get(group).is_some_and(|chord| chord.is_done)
    }

    /// Finds or creates a chord, and renews its expiry time. If the chord is done, it was sent again and starts anew.
    fn open(&mut self, group: &str, expires: Option<Duration>) -> &mut Chord {
        let now = Instant::now();
        if self.by_id.len() >= self.sweep_at {
            self.by_id.retain(|_, chord| chord.expiry.is_none_or(|expiry| expiry > now));
            self.sweep_at = 2 * self.by_id.len() + 1;
        }
        let chord = self.by_id.entry(group.to_owned()).or_default();
        chord.is_done = false;
        chord.expiry = expires.and_then(|expires| now.checked_add(expires));
        chord
    }
}

impl Chord {
    /// Returns false if another claimant has the claim.
    fn claim(&mut self, claimant: &str) -> bool {
        let now = Instant::now();
        let is_free = self.claim.as_ref().is_none_or(|(holder, until)| holder == claimant || *until <= now);
        if is_free {
            self.claim = Some((claimant.to_owned(), now + CHORD_CLAIM));
        }
        is_free
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn chords_that_have_ended_or_never_end_are_deleted() {
        let (mut chords, expires) = (Chords::default(), Duration::from_secs(60));
        for number in 0..1_000 {
            chords.set_size(&format!("open {number}"), 2, Some(expires));
            chords.finish(&format!("done {number}"), expires);
            tokio::time::advance(expires).await;
        }
        assert!(chords.by_id.len() < 10, "{}", chords.by_id.len());
    }
}
