//! Counts the messages between this worker and the rest of the cluster.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use celeriac_broker::lock::lock;
use celeriac_protocol::{Map, Value};
use tokio::time::Instant;

use crate::base::log_target;

/// The most kinds that are counted separately; others are counted as `other`.
const KINDS: usize = 64;
/// The longest kind of an event that is counted separately, in bytes.
const LONGEST: usize = 64;
const OTHER: &str = "other";
/// The most kinds that a log line names.
const NAMED: usize = 8;

/// Counts messages by kind, such as `worker-heartbeat`, `beat` and `hello`. Tasks and results are not counted.
#[derive(Debug)]
pub struct ClusterTraffic {
    started: Instant,
    counts: Mutex<Counts>,
    /// The counts at the last log line, and its time.
    logged: Mutex<(Counts, Instant)>,
}

#[derive(Debug, Default, Clone)]
struct Counts {
    sent: Kinds,
    received: Kinds,
}

#[derive(Debug, Default, Clone)]
struct Kinds(BTreeMap<String, u64>);

impl Default for ClusterTraffic {
    fn default() -> Self {
        let started = Instant::now();
        ClusterTraffic { started, counts: Mutex::default(), logged: Mutex::new((Counts::default(), started)) }
    }
}

impl ClusterTraffic {
    pub(crate) fn sent(&self, kind: &str) {
        lock(&self.counts).sent.count(kind);
    }

    pub(crate) fn received(&self, kind: &str) {
        lock(&self.counts).received.count(kind);
    }

    /// Counts a received event. Its sender chose the kind, which appears in the log: only plain ones are shown.
    pub(crate) fn received_event(&self, kind: &str) {
        let is_plain = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
        let is_known = (kind.starts_with("worker-") || kind.starts_with("task-"))
            && kind.len() <= LONGEST
            && kind.bytes().all(is_plain);
        self.received(if is_known { kind } else { OTHER });
    }

    /// All counts by direction and kind, and the seconds over which they were collected.
    pub fn to_value(&self) -> Value {
        let mut all = Map::new();
        for (direction, kinds) in self.by_direction() {
            let counts: Map = kinds.into_iter().map(|(kind, count)| (kind, count.into())).collect();
            all.insert(direction, counts);
        }
        all.insert("since", (self.started.elapsed().as_secs_f64() * 1000.0).round() / 1000.0);
        all.into()
    }

    pub(crate) fn by_direction(&self) -> [(&'static str, BTreeMap<String, u64>); 2] {
        let Counts { sent, received } = lock(&self.counts).clone();
        [("sent", sent.0), ("received", received.0)]
    }

    /// The log line about the messages since the last one; `None` if there were none.
    fn line(&self, now: Instant) -> Option<String> {
        let counts = lock(&self.counts).clone();
        let mut logged = lock(&self.logged);
        let (earlier, since) = std::mem::replace(&mut *logged, (counts.clone(), now));
        let (sent, received) = (counts.sent.since(&earlier.sent), counts.received.since(&earlier.received));
        let seconds = (now - since).as_secs_f64();
        (sent.total() + received.total() > 0).then(|| {
            let messages = if sent.total() == 1 { "message" } else { "messages" };
            let (sent, received) = (sent.describe(messages, seconds), received.describe("", seconds));
            format!("gossip: in the last {seconds:.0} s sent {sent}, received {received}")
        })
    }

    /// Logs the traffic at an interval; never if it is zero.
    pub(crate) async fn log_periodically(&self, interval: Duration) {
        if interval.is_zero() {
            return;
        }
        loop {
            let last = lock(&self.logged).1;
            // The schedule continues after a reconnect: the next line is due when it was before.
            tokio::time::sleep_until(last + interval).await;
            if let Some(line) = self.line(Instant::now()) {
                tracing::info!(target: log_target::CLUSTER_TRAFFIC, "{line}");
            }
        }
    }
}

impl Kinds {
    fn count(&mut self, kind: &str) {
        if let Some(count) = self.0.get_mut(kind) {
            *count += 1;
        } else if self.0.len() < KINDS {
            self.0.insert(kind.to_owned(), 1);
        } else {
            *self.0.entry(OTHER.to_owned()).or_default() += 1;
        }
    }

    fn total(&self) -> u64 {
        self.0.values().sum()
    }

    fn since(&self, earlier: &Kinds) -> Kinds {
        let new = |(kind, count): (&String, &u64)| {
            let count = count - earlier.0.get(kind).unwrap_or(&0);
            (count > 0).then(|| (kind.clone(), count))
        };
        Kinds(self.0.iter().filter_map(new).collect())
    }

    /// `151 messages (0.5/s: 150 worker-heartbeat, 1 beat)`, the most frequent first.
    fn describe(&self, messages: &str, seconds: f64) -> String {
        let total = self.total();
        let head = format!("{total} {messages}");
        if total == 0 {
            return head.trim_end().to_owned();
        }
        let mut kinds: Vec<(&str, u64)> = self.0.iter().map(|(kind, count)| (&**kind, *count)).collect();
        kinds.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        let rest: u64 = kinds.iter().skip(NAMED).map(|(_, count)| count).sum();
        kinds.truncate(NAMED);
        kinds.extend((rest > 0).then_some(("of other kinds", rest)));
        let kinds: Vec<_> = kinds.iter().map(|(kind, count)| format!("{count} {kind}")).collect();
        let rate = total as f64 / seconds.max(0.001);
        format!("{} ({rate:.1}/s: {})", head.trim_end(), kinds.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(traffic: &ClusterTraffic, seconds: u64) -> Option<String> {
        let last = lock(&traffic.logged).1;
        traffic.line(last + Duration::from_secs(seconds))
    }

    #[test]
    fn a_log_line_has_the_new_messages_by_kind_and_rate() {
        let traffic = ClusterTraffic::default();
        assert_eq!(after(&traffic, 300), None);
        for _ in 0..150 {
            traffic.sent("worker-heartbeat");
        }
        traffic.sent("beat");
        for kind in ["change", "control.ping", "control.ping"] {
            traffic.received(kind);
        }
        let line = "gossip: in the last 300 s sent 151 messages (0.5/s: 150 worker-heartbeat, 1 beat), \
                    received 3 (0.0/s: 2 control.ping, 1 change)";
        assert_eq!(after(&traffic, 300).as_deref(), Some(line));
        assert_eq!(after(&traffic, 300), None, "it was logged");
        traffic.sent("beat");
        let line = "gossip: in the last 10 s sent 1 message (0.1/s: 1 beat), received 0";
        assert_eq!(after(&traffic, 10).as_deref(), Some(line));
        traffic.received("beat");
        let line = "gossip: in the last 10 s sent 0 messages, received 1 (0.1/s: 1 beat)";
        assert_eq!(after(&traffic, 10).as_deref(), Some(line));
    }

    #[test]
    fn kinds_chosen_by_others_do_not_fill_the_memory() {
        let traffic = ClusterTraffic::default();
        for number in 0..10_000 {
            traffic.received(&format!("kind-{number}"));
        }
        let counts = lock(&traffic.counts).clone();
        assert_eq!((counts.received.0.len(), counts.received.total()), (KINDS + 1, 10_000));
        let line = after(&traffic, 1).unwrap();
        assert!(
            line.len() < 300 && line.contains("9936 other") && line.ends_with("57 of other kinds)"),
            "{line}"
        );
    }

    #[test]
    fn events_of_unusual_kinds_are_not_named() {
        let traffic = ClusterTraffic::default();
        let longest = format!("task-{}", "x".repeat(LONGEST - 5));
        for kind in ["worker-heartbeat", "task-sent", &longest] {
            traffic.received_event(kind);
        }
        let long = format!("{longest}x");
        for kind in [&long, "worker-\nERROR", "task-é", "task-A", "beat", "xworker-a", ""] {
            traffic.received_event(kind);
        }
        let Kinds(received) = lock(&traffic.counts).clone().received;
        let counted: Vec<_> = received.iter().map(|(kind, count)| (&**kind, *count)).collect();
        assert_eq!(counted, [("other", 7), ("task-sent", 1), (&*longest, 1), ("worker-heartbeat", 1)]);
    }

    #[tokio::test(start_paused = true)]
    async fn lines_are_logged_at_their_interval() {
        let traffic = ClusterTraffic::default();
        let span = Duration::from_secs(300);
        traffic.sent("beat");
        let logged = |traffic: &ClusterTraffic| lock(&traffic.logged).0.sent.total();
        // As after a reconnect: the new loop logs when the first one would have.
        for _ in 0..2 {
            assert!(tokio::time::timeout(span / 3, traffic.log_periodically(span)).await.is_err());
            assert_eq!(logged(&traffic), 0);
        }
        assert!(tokio::time::timeout(span / 2, traffic.log_periodically(span)).await.is_err());
        assert_eq!(logged(&traffic), 1);
        traffic.log_periodically(Duration::ZERO).await;
    }
}
