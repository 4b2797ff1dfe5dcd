//! The roster: the members in the order in which the leader numbered them, with a version and a digest.
//!
//! A version counts the changes within a *term*, the time in which one worker leads. A worker that misses one notices
//! it by the version or the digest in the leader's next broadcast, and asks for a *snapshot* of the whole roster. An
//! *incarnation* identifies one process of a hostname. Only members with a `node` id take part in celeriac's gossip and
//! can be watchers; their incarnation is their start time.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

use super::hash::hash;
use super::limits::{MAX_DEPARTURES, MAX_MEMBERS};
use super::member::{Departure, Member, MemberChange};
use super::message::Snapshot;
use crate::node_id::NodeId;

#[derive(Debug, Default)]
pub struct Roster {
    members: HashMap<Arc<str>, Arc<Member>>,
    order: BTreeMap<u64, Arc<str>>,
    version: u64,
    digest: u64,
    /// The number of members that do not listen to the cluster's exchange.
    classic: usize,
    /// The last departures, oldest first, each with the version that it led to. A worker that gets them in a snapshot
    /// compares that with its own version, to tell which it has seen already (`report_absent` in `members.rs`).
    departures: VecDeque<(u64, Departure)>,
}

impl Roster {
    /// The number of changes in this term, for a worker that has followed it from its beginning.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// A sum of hashes of hostname and incarnation, independent of the order. Two rosters are equal when
    /// their lengths and digests are.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    pub fn len(&self) -> usize {
        self.members.len()
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.len() >= MAX_MEMBERS
    }

    /// Whether any member does not listen to the cluster's exchange: Python's workers, and celeriac's with
    /// classic gossip or without gossip.
    pub fn has_classic_members(&self) -> bool {
        self.classic > 0
    }

    pub fn member(&self, hostname: &str) -> Option<&Arc<Member>> {
        self.members.get(hostname)
    }

    /// The members in the order of their numbers.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Member>> {
        self.order.values().filter_map(|hostname| self.members.get(hostname))
    }

    pub(super) fn has(&self, hostname: &str, node: NodeId) -> bool {
        self.member(hostname).is_some_and(|member| member.node == Some(node))
    }

    pub(super) fn hostname(&self, node: NodeId) -> Option<Arc<str>> {
        self.iter().find(|member| member.node == Some(node)).map(|member| member.hostname.clone())
    }

    /// The number of possible watchers before this member, or of all if it is no member. This orders the workers that
    /// may replace a silent leader. `without` is that leader, which is not counted.
    pub(super) fn rank(&self, hostname: &str, without: Option<NodeId>) -> usize {
        let can_watch = |member: &&Arc<Member>| member.node.is_some() && member.node != without;
        self.iter().take_while(|member| &*member.hostname != hostname).filter(can_watch).count()
    }

    pub(super) fn next_number(&self) -> u64 {
        self.order.last_key_value().map_or(1, |(number, _)| number + 1)
    }

    /// Applies a change, which leads to the next version.
    pub(super) fn apply(&mut self, change: &MemberChange) {
        self.version += 1;
        match change {
            MemberChange::Joined(member) if self.is_full() && self.member(&member.hostname).is_none() => {}
            MemberChange::Joined(member) => {
                self.departures.retain(|(_, gone)| !member.is_gone_by(gone));
                self.remove(&member.hostname);
                self.insert(member.clone());
            }
            MemberChange::Gone(departure) => {
                if self.lists(departure) {
                    self.remove(&departure.hostname);
                }
                if self.departures.len() >= MAX_DEPARTURES {
                    self.departures.pop_front();
                }
                self.departures.push_back((self.version, departure.clone()));
            }
        }
    }

    /// Whether the process that a departure is about is a member.
    pub(super) fn lists(&self, departure: &Departure) -> bool {
        self.member(&departure.hostname).is_some_and(|member| member.is_gone_by(departure))
    }

    /// Whether this process, or a later one with its hostname, is among the last departures.
    pub(super) fn has_departed(&self, member: &Member) -> bool {
        let is_later = |gone: &Departure| member.node.is_some() && gone.incarnation > member.incarnation;
        let mut gone = self.departures.iter().map(|(_, gone)| gone);
        gone.any(|gone| member.is_gone_by(gone) || (gone.hostname == member.hostname && is_later(gone)))
    }

    /// The roster as its leader `node` sends it.
    pub(super) fn to_snapshot(&self, node: NodeId, term: u64) -> Snapshot {
        Snapshot {
            node,
            term,
            version: self.version,
            members: self.iter().cloned().collect(),
            departures: self.departures.iter().cloned().collect(),
        }
    }

    pub(super) fn replace(&mut self, snapshot: &Snapshot) {
        *self = Roster {
            version: snapshot.version,
            departures: snapshot.departures.iter().cloned().collect(),
            ..Roster::default()
        };
        self.members.reserve(snapshot.members.len());
        snapshot.members.iter().for_each(|member| self.insert(member.clone()));
    }

    /// Sets the version of an unchanged roster in a new term. Versions begin anew in each term, so those of the
    /// departures are clamped. Otherwise old departures would look newer than the roster, and so unseen.
    pub(super) fn set_version(&mut self, version: u64) {
        self.version = version;
        self.departures.iter_mut().for_each(|(reached, _)| *reached = version.min(*reached));
    }

    fn insert(&mut self, member: Arc<Member>) {
        self.digest = self.digest.wrapping_add(member_hash(&member));
        self.classic += usize::from(member.node.is_none());
        // The digest omits the numbers, so a roster that counts as equal to a new leader's may be numbered differently.
        // If another member has this number, that one moves to the end of the order, so that it is not hidden.
        if let Some(other) = self.order.insert(member.number, member.hostname.clone()) {
            let number = self.next_number();
            self.order.insert(number, other);
        }
        self.members.insert(member.hostname.clone(), member);
    }

    fn remove(&mut self, hostname: &str) {
        let Some(member) = self.members.remove(hostname) else { return };
        self.digest = self.digest.wrapping_sub(member_hash(&member));
        self.classic -= usize::from(member.node.is_none());
        if self.order.get(&member.number).is_some_and(|name| *name == member.hostname) {
            self.order.remove(&member.number);
        } else {
            self.order.retain(|_, name| *name != member.hostname);
        }
    }
}

fn member_hash(member: &Member) -> u64 {
    hash(member.hostname.bytes().chain([0]).chain(member.incarnation.to_le_bytes()))
}
