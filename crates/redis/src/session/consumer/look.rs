//! Keeps track of where messages may wait, and plans each fetch by that.

use celeriac_broker::Error;

use super::Consumer;
use crate::options::Order;
use crate::session::candidates::Choice;
use crate::session::held::{ConsumedQueue, MAX_FETCH};
use crate::session::line::Ended;
use crate::session::session_leases::{Batch, Request};
use crate::signals::List;

impl Consumer {
    pub(crate) fn read_notifications(&mut self) {
        let (names, lists) = self.signals.take_changes();
        lists.into_iter().for_each(|list| self.add_candidate(list));
        // False if the session ignores these notifications, because it waits in line at their lists.
        if self.line.lists_changed(&names) {
            self.polling.notify(&names);
        }
    }

    pub(crate) fn finish_wait(&mut self, ended: Ended) {
        if let Some(list) = self.line.finish(ended) {
            self.add_candidate(list);
            self.polling.is_due = true;
        }
    }

    fn add_candidate(&mut self, (name, step): List) {
        self.queues.get(&name).inspect(|queue| self.polling.candidates.add(queue, step));
    }

    /// Looks at the lengths of the lists that have room, in case a notification was lost or ignored.
    pub(crate) async fn poll(&mut self) -> Result<(), Error> {
        let mut queues: Vec<_> = self.queues.with_lists().filter(|queue| self.held.has_room(queue)).collect();
        self.polling.has_skipped |= queues.len() < self.queues.with_lists().count();
        // After an ignored notification ("muted"), a dead socket may have claimed the message. A fetch releases it.
        self.polling.is_due |=
            queues.is_empty() || (self.line.is_muted() && self.polling.is_last_fetch_old());
        if self.queues.are_many {
            self.polling.scan(&self.connection.client, queues.iter().copied()).await?;
            queues.retain(|queue| self.polling.candidates.first_step(queue).is_some());
        }
        self.polling.poll(&self.connection.client, &queues).await?;
        for queue in queues.into_iter().filter(|_| !self.polling.is_due) {
            self.line.emptied(queue);
            self.polling.candidates.remove(&queue.name);
        }
        Ok(())
    }

    /// What the next script is to fetch. That is nothing unless a fetch is due.
    pub(super) async fn plan_fetch(&mut self) -> Result<Request, Error> {
        if !self.can_fetch() {
            return Ok(Request::default());
        }
        let (client, held) = (&self.connection.client, &self.held);
        let with_room = self.queues.with_lists().filter(|queue| held.has_room(queue));
        let Choice { queues, last_step, has_skipped } = if self.queues.are_many {
            self.polling.scan(client, with_room).await?;
            self.polling.candidates.choose(|queue| held.has_room(queue))
        } else {
            let mut queues: Vec<_> = with_room.collect();
            if client.keys.options.queue_order_strategy == Order::Sorted {
                queues.sort_by_key(|queue| &queue.name);
            }
            Choice { has_skipped: queues.len() < self.queues.with_lists().count(), queues, last_step: None }
        };
        let limited = |queue: &ConsumedQueue| (queue.clone(), held.room(queue).min(MAX_FETCH));
        let queues: Vec<_> = queues.into_iter().map(limited).collect();
        (self.polling.is_due, self.polling.has_skipped) = (!queues.is_empty(), has_skipped);
        Ok(Request { queues, last_step })
    }

    /// Records what a script has found. `line` counts the notifications whose messages other consumers have taken.
    pub(super) fn record_fetch(&mut self, Request { queues, last_step }: &Request, batch: &Batch) {
        // With `last_step`, there are further candidates.
        self.polling.is_due = !batch.more.is_empty() || last_step.is_some();
        // A script that has only released claims has skipped all queues.
        self.polling.has_skipped |= queues.is_empty();
        self.polling.restart_interval();
        self.line.released();
        let served = || {
            batch.groups.iter().filter_map(|(index, messages)| Some((&queues.get(*index)?.0, messages.len())))
        };
        let taken = |name: &str| -> usize {
            served().filter(|(queue, _)| *queue.name == *name).map(|(_, count)| count).sum()
        };
        // The queues that have delivered most go to the end. One that has found no room keeps its turn, or it could starve.
        let mut read = Vec::from_iter(queues.iter().map(|(queue, _)| queue).enumerate());
        read.sort_by_key(|(_, queue)| taken(&queue.name));
        for (index, queue) in read {
            let more = batch.more.iter().find(|(with_more, _)| *with_more == index);
            if more.is_none() || taken(&queue.name) > 0 {
                self.polling.candidates.remove(&queue.name);
            }
            if let Some((_, step)) = more {
                self.polling.candidates.set_first_step(queue, *step);
            } else if batch.more.is_empty() {
                self.line.emptied(queue);
            }
        }
        // Read before `served` resets them: a notification of a message of this batch must not count as one that
        // another consumer has taken, which would make the session wait in line.
        self.read_notifications();
        served().for_each(|(queue, _)| self.line.served(queue));
        if self.connection.client.keys.options.queue_order_strategy == Order::RoundRobin
            && !self.queues.are_many
        {
            self.queues.rotate(taken);
        }
    }
}
