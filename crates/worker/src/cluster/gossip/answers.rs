//! Answers comparisons of revokes in turn, as fast as the broker takes the pages. In a *comparison*, another worker sends digests
//! of its revoked ids. The answer has the ids for which these differ, in messages called *pages*.
//!
//! An answer has up to 50 pages, and a thousand workers may ask at once. In gossip's common queue of outgoing messages
//! (`outbox.rs`), the pages would delay the leader's own messages, and some would be dropped.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::Error;
use celeriac_cluster::NodeId;
use celeriac_cluster::membership::limits::MAX_MEMBERS;
use celeriac_cluster::membership::message::{Compare, Key, Message, Revokes};
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::task::{JoinSet, yield_now};
use tokio::time::{Instant, sleep_until};

use crate::cluster::exchange::publish;
use crate::shared::Consumer;

/// The next comparison waits while so many pages are under way.
const PAGES: usize = 32;
/// The time between two empty pages, which tell a starting worker that its turn will come.
const REMINDER: Duration = Duration::from_secs(2);

pub(super) struct Answers {
    consumer: Arc<Consumer>,
    waiting: VecDeque<Compare>,
    /// The workers whose comparison waits, or whose answer of several pages is being sent.
    askers: HashSet<NodeId>,
    /// The pages before the last one of the current answer.
    pages: Vec<Arc<Message>>,
    /// The answers that are being sent. Each task returns its asker and the number of its pages.
    sending: JoinSet<(NodeId, usize)>,
    /// The number of pages in `sending`.
    under_way: usize,
    reminding: JoinSet<()>,
    remind_at: Instant,
}

impl Answers {
    pub(super) fn new(consumer: Arc<Consumer>) -> Self {
        Answers {
            consumer,
            waiting: VecDeque::new(),
            askers: HashSet::new(),
            pages: Vec::new(),
            sending: JoinSet::new(),
            under_way: 0,
            reminding: JoinSet::new(),
            remind_at: Instant::now(),
        }
    }

    /// Adds a comparison, unless its sender gets an answer anyway.
    pub(super) fn add(&mut self, compare: Compare) {
        if self.waiting.is_empty() {
            self.remind_at = Instant::now() + REMINDER;
        }
        if self.askers.len() < MAX_MEMBERS && self.askers.insert(compare.node) {
            self.waiting.push_back(compare);
        }
    }

    /// Waits for the next comparison whose turn it is. The caller must pass its pages to [`send`](Self::send) at once.
    pub(super) async fn next(&mut self) -> Compare {
        loop {
            if !self.waiting.is_empty() && self.remind_at <= Instant::now() {
                self.remind();
            }
            if self.under_way < PAGES
                && let Some(compare) = self.waiting.pop_front()
            {
                self.askers.remove(&compare.node);
                return compare;
            }
            tokio::select! {
                Some(sent) = self.sending.join_next() => if let Ok((asker, pages)) = sent {
                    self.askers.remove(&asker);
                    self.under_way -= pages;
                },
                () = sleep_until(self.remind_at), if !self.waiting.is_empty() => {}
                else => std::future::pending().await,
            }
        }
    }

    /// Takes the next page of an answer, and sends all with the last one.
    pub(super) fn send(&mut self, asker: NodeId, page: Arc<Message>, is_last: bool) {
        if !is_last {
            return self.pages.push(page);
        }
        let (consumer, pages) = (self.consumer.clone(), std::mem::take(&mut self.pages));
        let count = pages.len() + 1;
        self.under_way += count;
        if count > 1 {
            self.askers.insert(asker);
        }
        self.sending.spawn(async move {
            // The last page tells the asker that it has all.
            if send_all(&consumer, pages.into_iter().map(|page| (asker, page)).collect()).await.is_ok() {
                let _ = send_all(&consumer, vec![(asker, page)]).await;
            }
            (asker, count)
        });
    }

    /// Sends an empty page to each starting worker that waits, unless the previous reminders are still being sent.
    fn remind(&mut self) {
        self.remind_at = Instant::now() + REMINDER;
        if self.reminding.try_join_next().is_none() && !self.reminding.is_empty() {
            return;
        }
        let (consumer, clock) = (self.consumer.clone(), self.consumer.clock().forward());
        let empty = Revokes { buckets: Vec::new(), ids: Vec::new(), last: false, strangers: false, clock };
        let page = Arc::new(Message::Revokes(empty));
        let starting = self.waiting.iter().filter(|compare| compare.starts);
        let pages = starting.map(|compare| (compare.node, page.clone())).collect();
        self.reminding.spawn(async move { drop(send_all(&consumer, pages).await) });
    }
}

async fn send_all(consumer: &Consumer, pages: Vec<(NodeId, Arc<Message>)>) -> Result<(), Error> {
    // Encoding them all at once would keep this thread from its heartbeats.
    let paced = stream::iter(pages).then(|page| async {
        yield_now().await;
        Ok(page)
    });
    let sending = paced.try_for_each_concurrent(None, |(asker, page)| async move {
        publish(consumer, Key::Node(asker), &page, /* mandatory */ false).await.map(drop)
    });
    sending.await.inspect_err(|error| tracing::debug!("gossip: revokes could not be sent: {error}"))
}
