//! Cluster membership at linear cost: who is in the cluster, who leads it, and what changed.
//!
//! With Celery's gossip every worker listens to the heartbeats of all others, so that N workers cost N²/2
//! deliveries a second. Here every worker sends the same heartbeats, but only a few *watchers* receive them.
//! One watcher, the *leader*, keeps the *roster* of all members and tells the others what changed. At rest
//! this costs N/2 deliveries a second for each watcher, and N/5 for the leader's beats.
//!
//! ```text
//!  all workers ── heartbeats ──▶ watchers (2 by default)
//!  leader ── a beat every 5 s; changes when members join, leave or are lost ──▶ all workers
//!  follower ── ask, compare, stand ──▶ leader ── snapshot, revocations, election result ──▶ that follower
//! ```
//!
//! [`Membership`] is a state machine without I/O: its *driver*, the code that does the I/O, hands in each [`Input`]
//! with the [`Time`], and carries out the [`Action`]s in their order. The driver opens a *mailbox*, this worker's own
//! queue, on the cluster's exchange, bound to [`message::ALL`] and its own `node.<id>`. [`message`] lists all messages.
//!
//! # Terms
//!
//! - **Member**: a hostname with an *incarnation*, which distinguishes the processes of one hostname.
//!   Python's workers are members, too. A worker without heartbeats is no member and never leads.
//! - **Beat**: the leader's periodic broadcast. A **probe** asks whether there is a leader, and a beat answers it.
//! - **Roll call**: a message that asks all members for a sign of life.
//! - **Term**: the time in which one worker leads, numbered upwards.
//! - **Roster version**: counts the changes within a term. A follower that misses one sees it by the version
//!   or the digest in the next beat, and asks for a *snapshot*.
//! - **Classic** workers do not listen to the cluster's exchange: Python's, and celeriac's with classic
//!   gossip or without gossip.
//!
//! # States
//!
//! | state | ends when | next state |
//! |---|---|---|
//! | following | no beat for 1.2 of the leader's intervals, which is 6 s | waiting |
//! | following, as the second watcher | the leader's heartbeats stop | probing |
//! | waiting | it is this worker's turn | probing |
//! | probing | the broker returns the probe, or the leader does not answer and its heartbeats or further beats are missing | new leader |
//! | new leader | its first beat came back, and nobody has objected for half a second | established leader |
//! | waiting, probing | a beat arrives | following |
//! | new or established leader | another leader wins; it does not hear itself for 15 s; it reconnects; it stops | following |
//!
//! A worker that starts begins with a probe. A watcher that takes over is established at once. A worker
//! that finds no leader on an idle broker is established after a few round trips.
//!
//! # What happens when …
//!
//! - **a worker dies**: the leader declares it lost after [`SUSPICION_TIMEOUT`] intervals without a heartbeat,
//!   and sends the change to all. With Celery's interval of 2 s, all know it within about 5.3 s.
//! - **the leader stops**: its `worker-offline` reaches the second watcher, which takes over at once. Without
//!   a second watcher the leader reports its own departure.
//! - **the leader dies**: the second watcher misses its heartbeats, takes over, and declares it lost, as soon as
//!   any other member would be.
//! - **leader and second watcher die together**: when the beat is overdue, one follower listens to all heartbeats
//!   and calls the roll. After 6 s without a beat it looks for the leader, and begins a new term if it finds none;
//!   the others would follow in the order of the roster. Members that gave no sign of life are lost 4.2 s after the
//!   call, and less than 10 s after their death.
//! - **a new leader knows less than the one before**: callbacks and logs hear of absent members only after
//!   the new leader had 6.5 s to hear them ([`notification_log`]).
//! - **the connection is lost**: roster, number and term remain. A worker that led waits for beats like the
//!   others. For 15 s it declares nobody lost, because the others may still be reconnecting.
//! - **this worker stalls**: it first handles the messages that arrived meanwhile, for 0.2 s, then starts all
//!   deadlines again. A leader that does not hear its own heartbeats sends no beats, and gives up after 15 s
//!   in which other messages arrive.
//! - **the broker is slow or stands still**: losses are declared later, followers wait longer, and the leader stays.
//! - **the leader is short of CPU time**: it stays while its heartbeats arrive, unless it overlooks a crash. Its beats
//!   and its answers to starting workers go before changes and rosters.
//! - **two leaders meet**: the higher term wins, then the higher [`terms::rank`]. The loser
//!   sends its roster to the winner. Neither yields to a node that is not in its roster ([`leader`]).
//! - **a thousand workers start together**: few of them begin to lead, with random delays of up to 3 s, and
//!   none opens further queues before its first beat came back.
//! - **messages are lost, repeated or forged**: a lost one is noticed at the next beat; the numbers of beats
//!   and the terms only rise, within bounds ([`terms`]), and everything that is kept is bounded ([`limits`]).
//!
//! # Limits
//!
//! - A worker without heartbeats never leads. While it is alone, its elections are not decided.
//! - A Python worker without heartbeats is no member. Workers that only ask the leader do not learn its
//!   revocations.
//! - A leader notices by its own heartbeats that it receives nothing. If these are rarer than those of its members,
//!   it may declare the members lost first.
//!
//! # Where to change what
//!
//! | component | state and decisions |
//! |---|---|
//! | [`failure_detector`] | when a member is lost: `SUSPICION_TIMEOUT` and `lost_members` |
//! | [`leadership`], [`role`] | the transitions between leader and follower |
//! | [`follower`] | when a leader is silent, who calls the roll, and whose turn it is to replace it |
//! | [`leader`] | beats, changes in batches, watchers, answers to requests |
//! | [`terms`] | which beats are accepted |
//! | [`members`], [`roster`] | the members, and how changes apply |
//! | [`notification_log`] | what callbacks and logs are told: each joining and each end once |
//! | [`revocation_sync`], [`revocations`] | anti-entropy for revoked task ids |
//! | [`elections`] | candidates tell the leader, the leader tells all |
//! | [`machine`] | hands inputs to the components; stalls and reconnects |

// The documentation of the private modules is for the readers of this crate's source.
#![allow(rustdoc::private_intra_doc_links)]

mod action;
mod config;
mod context;
mod elections;
mod error;
mod failure_detector;
mod follower;
mod hash;
mod leader;
mod leadership;
pub mod limits;
mod machine;
mod member;
mod members;
pub mod message;
mod notification_log;
mod random;
mod revocation_sync;
pub mod revocations;
mod role;
mod roster;
mod status;
mod terms;

pub use action::{Action, Input, Subscriptions};
pub use config::{Config, Time};
pub use error::MembershipError;
pub use failure_detector::SUSPICION_TIMEOUT;
pub use machine::Membership;
pub use member::{Departure, Member, MemberChange, Reason};
pub use roster::Roster;
pub use status::Status;
