//! Anti-entropy for revocations: two workers find out which revoked task ids the other one lacks.
//!
//! Ids are sorted into *buckets* by their hash. The worker that asks sends a *digest* of each bucket: the sum of its
//! hashes. The answer contains all ids of the buckets that differ, in messages called *pages*. The ids that these lack
//! go back as a *delta*, which the leader forwards to all.
//!
//! An id travels with its age and keeps it, so that it expires everywhere at about the same time. During its
//! last minute it is neither compared nor sent, because it would come back to workers where it has expired.

#[cfg(test)]
mod tests;

use std::collections::HashSet;

use celeriac_protocol::revoked::{REVOKES_MAX, Revoked};

use super::hash;
use super::limits::{BUCKETS, PAGE};
use super::message::{Compare, Message, Revokes};
use crate::node_id::NodeId;

/// Seconds before its expiry from which on an id is neither compared nor sent.
const EXPIRY_MARGIN: f64 = 60.0;

/// The digest of each of the [`BUCKETS`] buckets. `now` is the wall clock, in seconds, here and below.
pub(crate) fn buckets(revoked: &Revoked, now: f64) -> Vec<u64> {
    let mut digests = vec![0_u64; BUCKETS];
    for (id, _) in current(revoked, now) {
        let hash = hash(id);
        digests[bucket(hash)] = digests[bucket(hash)].wrapping_add(hash);
    }
    digests
}

/// The digest of all buckets together; 0 without revocations.
pub(crate) fn digest(buckets: &[u64]) -> u64 {
    buckets.iter().fold(0, |sum, digest| sum.wrapping_add(*digest))
}

/// When the next id leaves the digests.
pub(super) fn next_expiry(revoked: &Revoked, now: f64) -> f64 {
    let mut ends = revoked.iter().map(|(_, stamp)| stamp + revoked.expires() - EXPIRY_MARGIN);
    ends.find(|end| *end > now).unwrap_or(f64::MAX)
}

fn differing<'a>(ours: &'a [u64], theirs: &'a [u64]) -> impl Iterator<Item = usize> + 'a {
    (0..BUCKETS).filter(move |bucket| ours.get(*bucket) != theirs.get(*bucket))
}

/// The answer to a comparison: all ids of the buckets that differ, in one page at least. `classic` states whether the
/// cluster has members without this protocol, such as Python's, which need Celery's `hello` instead.
pub(crate) fn answer(
    compare: &Compare,
    revoked: &Revoked,
    classic: bool,
    clock: u64,
    now: f64,
) -> Vec<Message> {
    let buckets: Vec<usize> = differing(&buckets(revoked, now), &compare.buckets).collect();
    let ids = current(revoked, now).filter(|(id, _)| buckets.binary_search(&bucket(hash(id))).is_ok());
    let mut pages = pages(ids);
    if pages.is_empty() {
        pages.push(Vec::new());
    }
    let count = pages.len();
    let page = |(index, ids)| {
        let last = index + 1 == count;
        Message::Revokes(Revokes { buckets: buckets.clone(), ids, last, strangers: classic, clock })
    };
    pages.into_iter().enumerate().map(page).collect()
}

/// Adds another worker's ids to ours. Returns those that were new.
pub(crate) fn merge(ids: &[(String, f64)], revoked: &mut Revoked, now: f64) -> Vec<(String, f64)> {
    ids.iter().filter(|(id, age)| revoked.add_aged(id, *age, now)).cloned().collect()
}

/// A comparison of our revocations with another worker's, from our question to the last page of the answer.
#[derive(Debug)]
pub struct Reconciliation {
    /// The buckets that the pages so far cover.
    buckets: HashSet<usize>,
    /// Our ids in these buckets that no page contained. Their number is bounded by what we know, whatever a
    /// page says.
    unconfirmed: HashSet<String>,
}

impl Reconciliation {
    /// Begins a comparison, and returns the question to send. `starts` states that this worker is starting
    /// and has not been answered yet.
    pub fn begin(node: NodeId, starts: bool, revoked: &Revoked, clock: u64, now: f64) -> (Self, Message) {
        let compare = Compare { node, starts, buckets: buckets(revoked, now), clock };
        let comparison = Reconciliation { buckets: HashSet::new(), unconfirmed: HashSet::new() };
        (comparison, Message::Compare(compare))
    }

    /// Adds a page's ids to ours. The last page ends the comparison: then this returns the messages with the
    /// ids that the other worker lacks, the newest first.
    pub fn on_page(&mut self, page: &Revokes, revoked: &mut Revoked, now: f64) -> Option<Vec<Message>> {
        let is_new = |bucket: &&usize| **bucket < BUCKETS && !self.buckets.contains(bucket);
        let buckets: HashSet<usize> = page.buckets.iter().filter(is_new).copied().collect();
        if !buckets.is_empty() {
            let ids = current(revoked, now).filter(|(id, _)| buckets.contains(&bucket(hash(id))));
            let room = REVOKES_MAX.saturating_sub(self.unconfirmed.len());
            self.unconfirmed.extend(ids.take(room).map(|(id, _)| id.to_owned()));
            self.buckets.extend(buckets);
        }
        for (id, _) in &page.ids {
            self.unconfirmed.remove(id);
        }
        merge(&page.ids, revoked, now);
        page.last.then(|| {
            let unconfirmed = std::mem::take(&mut self.unconfirmed);
            let missing = current(revoked, now).filter(|(id, _)| unconfirmed.contains(*id));
            pages(missing).into_iter().map(|ids| Message::Delta { ids }).collect()
        })
    }
}

/// The ids that are not about to expire, with their ages, the newest first.
fn current(revoked: &Revoked, now: f64) -> impl Iterator<Item = (&str, f64)> {
    revoked.iter().rev().filter_map(move |(id, stamp)| {
        // A stamp is in the future after our clock was set back.
        let age = (now - stamp).max(0.0);
        (age + EXPIRY_MARGIN < revoked.expires()).then_some((id, age))
    })
}

fn pages<'a>(ids: impl Iterator<Item = (&'a str, f64)>) -> Vec<Vec<(String, f64)>> {
    let mut ids = ids.map(|(id, age)| (id.to_owned(), age)).peekable();
    let mut pages = Vec::new();
    while ids.peek().is_some() {
        pages.push(ids.by_ref().take(PAGE).collect());
    }
    pages
}

fn bucket(hash: u64) -> usize {
    (hash % BUCKETS as u64) as usize
}

fn hash(id: &str) -> u64 {
    hash::hash(id.bytes())
}
