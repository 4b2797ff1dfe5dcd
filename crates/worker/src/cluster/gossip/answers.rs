//! Answers comparisons of revokes in turn, as fast as the broker takes the pages.
//!
//! An answer has up to 50 pages, and a thousand workers may ask at once. In the outbox these would delay beats and
//! heartbeats, and some would be dropped.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use celeriac_cluster::NodeId;
use celeriac_cluster::membership::limits::MAX_MEMBERS;
use celeriac_cluster::membership::message::{Compare, Key, Message};
use futures_util::future::try_join_all;
use tokio::task::JoinSet;

use crate::cluster::exchange::publish;
use crate::shared::Consumer;

/// The next comparison waits while so many pages are under way.
const PAGES: usize = 32;

#[derive(Default)]
pub(super) struct Answers {
    waiting: VecDeque<Compare>,
    /// The senders of those that wait, or whose answer is under way.
    askers: HashSet<NodeId>,
    /// The pages before the last one of the current answer.
    pages: Vec<Arc<Message>>,
    /// Each returns its asker, and the number of its pages.
    sending: JoinSet<(NodeId, usize)>,
    under_way: usize,
}

impl Answers {
    /// Adds a comparison, unless its sender gets an answer anyway.
    pub(super) fn add(&mut self, compare: Compare) {
        if self.askers.len() < MAX_MEMBERS && self.askers.insert(compare.node) {
            self.waiting.push_back(compare);
        }
    }

    /// The next comparison whose turn it is. The membership has to answer it at once.
    pub(super) async fn next(&mut self) -> Compare {
        loop {
            if self.under_way < PAGES
                && let Some(compare) = self.waiting.pop_front()
            {
                self.askers.remove(&compare.node);
                return compare;
            }
            match self.sending.join_next().await {
                Some(Ok((asker, pages))) => {
                    self.askers.remove(&asker);
                    self.under_way -= pages;
                }
                Some(Err(_)) => {}
                None => std::future::pending().await,
            }
        }
    }

    /// Takes the next page of an answer, and sends all with the last one.
    pub(super) fn send(
        &mut self,
        consumer: &Arc<Consumer>,
        asker: NodeId,
        page: Arc<Message>,
        is_last: bool,
    ) {
        if !is_last {
            return self.pages.push(page);
        }
        let (consumer, pages) = (consumer.clone(), std::mem::take(&mut self.pages));
        self.under_way += pages.len() + 1;
        if !pages.is_empty() {
            self.askers.insert(asker);
        }
        self.sending.spawn(async move {
            let send = |page| publish(&consumer, Key::Node(asker), page, false);
            // The last page tells the asker that it has all.
            let sending = async {
                try_join_all(pages.iter().map(|page| send(page))).await?;
                send(&page).await
            };
            if let Err(error) = sending.await {
                tracing::debug!("gossip: revokes could not be sent: {error}");
            }
            (asker, pages.len() + 1)
        });
    }
}
