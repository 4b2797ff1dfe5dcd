//! The search for a leader whose *beats*, its periodic broadcasts, have stopped. A *probe* is a mandatory message to
//! the leader's queue: the broker returns it if nobody consumes that, and a leader answers it with a beat. Some brokers
//! accept every message, as with an alternate exchange. A *probe for nobody*, to an unused address, shows that.
//!
//! | step | ends when | next step |
//! |---|---|---|
//! | idle | no beat arrives for 1.2 of the leader's intervals | waiting |
//! | idle | this worker is named to replace the leader, and misses its heartbeats | probing |
//! | waiting | it is this worker's turn | probing |
//! | probing | nobody receives the probe | claim; backoff if there has never been a leader and the broker is busy |
//! | probing | somebody receives the probe and does not answer | unanswered; doubting if there has never been a leader |
//! | unanswered | the leader counts as failed (`takeover.rs`) | claim |
//! | unanswered | the silence has doubled | probing |
//! | backoff | the random delay is over | probing again |
//! | probing again | nobody receives the probe | claim |
//! | probing again | somebody receives it and does not answer | doubting |
//! | doubting | the broker returns a probe for nobody, so the receiver was a leader | idle |
//! | doubting | the broker accepts that too, so an accepted probe proves no leader | listening |
//! | listening | a leader would have sent a beat by now | claim |
//!
//! A worker that has never had a leader also claims when its probes have had no answer for nine beats.
//!
//! A beat leads back to idle from everywhere. To claim means to begin a new term as the leader. Workers that
//! cannot lead go back to idle instead.

use std::sync::Arc;

use crate::membership::action::Action;
use crate::membership::context::Context;
use crate::membership::message::{Key, Message};

/// Seconds in which a leader has to answer a probe that the broker has accepted.
const ANSWER_TIMEOUT: f64 = 1.0;
/// The answer may take this many times as long as the probe took to the broker: a slow broker is slow both ways.
const ANSWER_FACTOR: f64 = 3.0;
/// Seconds in which the broker has to accept a probe. While nothing can be published, nobody can lead.
const PUBLISH_TIMEOUT: f64 = 10.0;
/// Seconds in which a broker that is not busy answers a probe.
const SOON: f64 = 0.1;

#[derive(Debug)]
pub(crate) struct Search {
    pub(super) step: Step,
    /// When the last probe was sent.
    probed: f64,
    /// Whether the broker has accepted the last probe to the leader. That need not mean that a leader has received it.
    pub(super) is_delivered: bool,
    /// When the first of the probes was sent that have had a receiver, and no answer.
    unanswered_since: Option<f64>,
}

/// A step of the search, with the time when it ends.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Step {
    /// The leader is not silent.
    Idle,
    /// The leader is silent. Others may ask before us.
    Waiting(f64),
    /// We have asked whether there is a leader.
    Probing(f64),
    /// The leader is connected, and has not answered. It may only be overloaded.
    Unanswered(f64),
    /// We have never had a leader, and ask whether the broker accepts a probe for nobody too.
    Doubting(f64),
    /// The broker has accepted the probe for nobody, so only a beat can show a leader.
    Listening(f64),
    /// There was no leader when we started. We ask again later, so that of a thousand workers that start
    /// together only a few lead.
    Backoff(f64),
    /// We have asked again.
    ProbingAgain(f64),
}

impl Search {
    pub(super) fn new(now: f64) -> Self {
        Search { step: Step::Idle, probed: now, is_delivered: false, unanswered_since: None }
    }

    /// Asks whether there is a leader.
    pub(crate) fn probe(&mut self, cx: &mut Context<'_>) {
        let now = cx.now.steady;
        let until = now + PUBLISH_TIMEOUT;
        let is_second = matches!(self.step, Step::Backoff(_));
        self.step = if is_second { Step::ProbingAgain(until) } else { Step::Probing(until) };
        self.send(Key::Lead, cx);
    }

    /// Sends a probe for nobody, to learn whether the unanswered probe really had a receiver.
    pub(super) fn doubt(&mut self, cx: &mut Context<'_>) {
        self.unanswered_since.get_or_insert(self.probed);
        self.step = Step::Doubting(cx.now.steady + PUBLISH_TIMEOUT);
        self.send(Key::Node(cx.local.id().nobody()), cx);
    }

    fn send(&mut self, key: Key, cx: &mut Context<'_>) {
        (self.probed, self.is_delivered) = (cx.now.steady, false);
        let message = Arc::new(Message::Probe { node: cx.local.id() });
        cx.act(Action::Send { key, message, mandatory: true });
    }

    /// The seconds for which probes have had a receiver, and no answer.
    pub(super) fn unanswered_for(&self, now: f64) -> f64 {
        self.unanswered_since.map_or(0.0, |since| now - since)
    }

    /// This worker has stalled, and may have missed the answers.
    pub(super) fn on_stall(&mut self) {
        self.unanswered_since = None;
    }

    /// Starts the wait for the answer to a probe that the broker has accepted.
    pub(super) fn on_accepted(&mut self, now: f64) {
        let answered = now + ANSWER_TIMEOUT.max(ANSWER_FACTOR * (now - self.probed));
        match &mut self.step {
            Step::Probing(until) | Step::ProbingAgain(until) => *until = answered,
            _ => return,
        }
        self.is_delivered = true;
    }

    /// Whether the broker has answered the last probe so soon that it cannot be busy.
    pub(crate) fn is_broker_idle(&self, now: f64) -> bool {
        now - self.probed < SOON
    }
}
