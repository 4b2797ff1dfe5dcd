//! Decides when a session reads the lists of its queues.
//!
//! A *fetch* is the script that takes messages, and usually follows a notification of Redis. A *poll* is one `EXISTS` that
//! shows whether a fetch is needed.
//!
//! A session *waits in line* at a list while it blocks on it with `BRPOPLPUSH`. A worker with `polling_interval` may
//! *doze*: while idle, it pauses its heartbeats for that time. A fetch *stirs* it, which ends the doze.
//!
//! | the session | polls |
//! |---|---|
//! | has notifications, or waits in line at all its lists (`line.rs`) | 1 s after a fetch, and then at doubling intervals up to 10 s |
//! | has neither | ten times as often |
//! | is idle, and may doze (`pulse.rs`) | once in each doze, or every 5 minutes if it waits in line at all its lists |
//!
//! With many queues, fetches and polls read only the candidates (`candidates.rs`), and a *scan* looks for further ones. A
//! *round* of scans covers all queues. Without notifications that is one scan.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::Error;
use futures_util::future::try_join_all;
use tokio::time::{Instant, sleep_until};

use super::candidates::Candidates;
use super::held::ConsumedQueue;
use crate::client::RedisClient;
use crate::options::Order;
use crate::pulse::{INTERVAL, Pulse};

/// The time between two polls doubles from the first to the second while nothing happens. An idle session polls even
/// with notifications, in case one is lost.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_secs(10);
/// With `polling_interval`, the time between two polls of a session that is in line everywhere, and so misses no message.
const IN_LINE_INTERVAL: Duration = Duration::from_secs(300);
/// How many times as often the lists are polled when that is the only way to find a message.
const UNWATCHED_FACTOR: u32 = 10;
/// How many queues one command of a scan looks at.
const SCANNED_TOGETHER: usize = 16;
/// With notifications, a round has about so many scans.
const SCANS_PER_ROUND: usize = 10;
/// Without them, each queue adds this to the time between two scans.
const TIME_PER_QUEUE: Duration = Duration::from_micros(500);

pub(super) struct Polling {
    /// The lists may have messages.
    pub is_due: bool,
    pub candidates: Candidates,
    /// The last fetch left out a queue that had no room, and that may have messages.
    pub has_skipped: bool,
    /// Redis refuses to hand out messages. It is asked again at the next poll.
    pub is_refused: bool,
    /// Whether Redis notifies of changes of all these lists.
    pub has_notifications: bool,
    /// A notification has arrived during a doze, so the next poll is due at once.
    is_notified: bool,
    pulse: Arc<Pulse>,
    fetched: Instant,
    polled: Instant,
    /// Whether the last poll also looked for deleted queues.
    counted_queues: bool,
    /// The same for this round of scans.
    round_counts_queues: bool,
    next_scan: Instant,
    /// With notifications, the last queue that was scanned. They take turns by their names.
    last_scanned: Arc<str>,
}

impl Polling {
    pub(super) fn new(pulse: Arc<Pulse>, order: Order) -> Self {
        let now = Instant::now();
        Polling {
            is_due: false,
            candidates: Candidates::new(order),
            has_skipped: false,
            is_refused: false,
            has_notifications: true,
            is_notified: false,
            pulse,
            fetched: now,
            polled: now,
            counted_queues: false,
            round_counts_queues: false,
            next_scan: now,
            last_scanned: Arc::default(),
        }
    }

    /// Makes a fetch due after a notification. A worker that dozes polls first: a fetch would end the doze, which costs many
    /// commands, and the message is often another worker's or in another database.
    pub(super) fn notify(&mut self, lists: &HashSet<Vec<u8>>) {
        // The empty name stands for changes without a notification, such as this connection's own. They need no poll.
        self.is_notified =
            self.pulse.doze.is_some() && !self.pulse.is_stirred() && !lists.contains(&Vec::new());
        self.is_due |= !self.is_notified;
    }

    /// Waits until the next poll. `is_in_line` says whether the session waits in line at all its lists.
    pub(super) async fn interval_elapsed(&self, is_in_line: bool) {
        if self.is_notified {
            return;
        }
        let interval = (self.polled - self.fetched).clamp(MIN_INTERVAL, MAX_INTERVAL);
        let factor = if self.has_notifications || is_in_line { 1 } else { UNWATCHED_FACTOR };
        if factor > 1 || interval < MAX_INTERVAL {
            return sleep_until(self.polled + interval / factor).await;
        }
        // An idle session needs no timer: it polls with the heartbeat that comes within `INTERVAL` of its due time.
        // `INTERVAL` is the time between a busy worker's heartbeats. An idle worker takes twice as long.
        let interval =
            self.pulse.doze.map_or(interval, |doze| if is_in_line { IN_LINE_INTERVAL } else { doze });
        while self.polled.elapsed() < interval + INTERVAL {
            self.pulse.beat.notified().await;
            if self.polled.elapsed() + INTERVAL >= interval {
                return;
            }
        }
    }

    /// Finds out with one command whether to fetch from these queues.
    pub(super) async fn poll(
        &mut self,
        client: &RedisClient,
        queues: &[&ConsumedQueue],
    ) -> Result<(), Error> {
        (self.polled, self.is_refused) = (Instant::now(), false);
        let is_notified = std::mem::take(&mut self.is_notified);
        if !self.is_due && !queues.is_empty() {
            self.counted_queues = is_notified || !self.counted_queues;
            let queues: Vec<_> = queues.iter().map(|queue| (*queue, queue.lists.len())).collect();
            self.is_due = has_news(client, &queues, self.counted_queues).await?;
        }
        Ok(())
    }

    /// Looks among these queues for messages that no candidate stands for, if the last scan was long enough ago.
    pub(super) async fn scan(
        &mut self,
        client: &RedisClient,
        queues: impl Iterator<Item = &ConsumedQueue>,
    ) -> Result<(), Error> {
        if Instant::now() < self.next_scan {
            return Ok(());
        }
        let steps = |queue: &ConsumedQueue| self.candidates.first_step(queue).unwrap_or(queue.lists.len());
        let mut queues: Vec<_> =
            queues.map(|queue| (queue, steps(queue))).filter(|(_, steps)| *steps > 0).collect();
        let mut pause = (TIME_PER_QUEUE * queues.len() as u32).max(MIN_INTERVAL / UNWATCHED_FACTOR);
        let mut ends_round = true;
        if self.has_notifications {
            let share = SCANNED_TOGETHER.max(queues.len() / SCANS_PER_ROUND);
            queues.retain(|(queue, _)| queue.name > self.last_scanned);
            queues.sort_unstable_by_key(|(queue, _)| &queue.name);
            // An idle session's poll may come a heartbeat early.
            (ends_round, pause) = (queues.len() <= share, MAX_INTERVAL - INTERVAL);
            queues.truncate(share);
            let last = queues.last().filter(|_| !ends_round);
            self.last_scanned = last.map(|(queue, _)| queue.name.clone()).unwrap_or_default();
        }
        let groups = queues.chunks(SCANNED_TOGETHER);
        let found =
            try_join_all(groups.clone().map(|group| has_news(client, group, self.round_counts_queues)))
                .await?;
        for (queue, _) in groups.zip(found).filter(|(_, has_news)| *has_news).flat_map(|(group, _)| group) {
            self.candidates.add(queue, 0);
            self.is_due = true;
        }
        self.round_counts_queues ^= ends_round;
        self.next_scan = Instant::now() + pause;
        Ok(())
    }

    pub(super) fn is_last_fetch_old(&self) -> bool {
        self.fetched.elapsed() >= 3 * MAX_INTERVAL
    }

    pub(super) fn restart_interval(&mut self) {
        self.fetched = Instant::now();
        self.polled = self.fetched;
    }
}

/// Finds out with one command whether any of these queues has a message in so many of its first lists, or with
/// `counts_queues` is deleted.
async fn has_news(
    client: &RedisClient,
    queues: &[(&ConsumedQueue, usize)],
    counts_queues: bool,
) -> Result<bool, Error> {
    // `EXISTS` counts existing keys. Redis deletes an empty list, and a queue's set of consumers goes with the
    // queue. So the count equals the number of sets unless a message has come or a queue is gone. Both at once
    // cancel out, so every second poll omits the sets.
    let counted = if counts_queues { queues } else { &[] };
    let lists = queues.iter().flat_map(|(queue, steps)| queue.lists.iter().take(*steps).cloned());
    let keys: Vec<_> =
        lists.chain(counted.iter().map(|(queue, _)| client.keys.consumers(&queue.name))).collect();
    Ok(client.count_existing(&keys).await? != Some(counted.len()))
}
