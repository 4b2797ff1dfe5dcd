//! Carries out what the dispatch machine decides. [`Action`] describes each decision.
//!
//! An *exempt* delivery, such as a countdown, does not count against the prefetch limit. A *parked* countdown is one
//! that the worker has no room for: it keeps only the handle, and has the message delivered again when it is due.

use std::sync::Arc;

use celeriac_broker::{Error, QueueLoad};
use futures_util::FutureExt;
use tokio::time::Instant;

use super::{DeliveryLoop, Fetched};
use crate::dispatch::{Action, Fate, Input, QueueId};
use crate::request::Request;

impl DeliveryLoop {
    /// Steps the machine until its actions bring it no news. Returns when the next step is due.
    pub(super) async fn step(&mut self) -> Result<Option<Instant>, Error> {
        loop {
            // An input may have caused a start. It is carried out first, so that the measured load includes it.
            let mut exempt = Vec::new();
            self.act(&mut exempt).await;
            self.dispatcher.measure();
            // Adds the tasks that run from memory, because the broker has lost their messages (`consume/rescue.rs`).
            self.dispatcher.release_rescued();
            let machine = &mut self.dispatcher.machine;
            // A *claim* is the broker's recent confirmation that the deliveries are still this worker's.
            (machine.facts.has_claim, machine.facts.counts_deliveries) =
                (self.acks.has_claim(), self.session.counts_deliveries());
            let (had_parked, was_blocked, next) =
                (machine.parked() > 0, machine.is_blocked(), machine.step());
            // The machine is blocked while it returns overdue tasks.
            if !was_blocked && machine.is_blocked() {
                tracing::warn!(
                    "Tasks have waited for a slot beyond the visibility timeout: they return to their queues"
                );
            }
            if !had_parked && machine.parked() > 0 {
                let limit = self.consumer.settings.eta_task_limit;
                tracing::info!(
                    "worker_eta_task_limit ({limit}) is reached: the tasks that are due last stay in the broker"
                );
            }
            let mut has_news = self.act(&mut exempt).await;
            if !exempt.is_empty() {
                self.consumer.pool.wake();
                // If the transport cannot exempt deliveries, the machine raises the limit instead, in another step.
                let exempts = self.session.exempt_from_prefetch(&exempt).await?;
                has_news |= std::mem::replace(&mut self.dispatcher.machine.facts.exempts, exempts) != exempts;
            }
            if !has_news {
                return Ok(next);
            }
        }
    }

    /// Carries out all actions, except that it only collects in `exempt` by how much each queue's exempt deliveries
    /// change. Returns whether the machine needs another step.
    async fn act(&mut self, exempt: &mut Vec<(Arc<str>, isize)>) -> bool {
        let mut has_news = false;
        while let Some(action) = self.dispatcher.machine.actions.pop_front() {
            match action {
                Action::Start { task, is_ahead } => {
                    self.dispatcher.receiver.announcer.announce(&task.info, is_ahead).await;
                    self.consumer.pool.executor.submit(task);
                    // Celery 5.7 shrinks a pool only after a time without any task. `keep` restarts that time.
                    if self.consumer.installed.is_5_7 {
                        self.consumer.pool.autoscaler.iter().for_each(|autoscaler| autoscaler.keep());
                    }
                    self.consumer.recovery.iter().for_each(|log| log.has_tasks.notify_one());
                }
                Action::Recall => {
                    self.dispatcher.handle(Input::Recalled(self.consumer.pool.executor.take_waiting()));
                    has_news = true;
                }
                Action::Offer(task) => {
                    if let Some(admission) = &mut self.admission {
                        let leased = task.ack.tag().zip(self.session.leases());
                        // By the id of its publication, the store tells a repeated delivery from an equal message.
                        // With its row, a limit store in the broker's database takes the task over atomically.
                        let publication = leased.and_then(|(tag, leases)| leases.publication(tag));
                        let row = leased.and_then(|(tag, leases)| leases.held_row(tag));
                        admission.offer(task, publication, row, &mut self.dispatcher.receiver).await;
                    }
                }
                // A *suspect* may have started on another worker. The judge's answer decides its *fate*.
                Action::Ask { question, is_first } => {
                    if let Some(suspects) = &self.suspects {
                        let fate = suspects.ask(question, is_first);
                        self.open.questions.push(fate.map(|fate| Ok(Input::Judged(fate))).boxed());
                    }
                }
                Action::End(task, fate) => {
                    if let Fate::Fail(_) = fate {
                        self.dispatcher.receiver.announcer.announce(&task.info, /* may_return */ false).await;
                    }
                    if let Some(suspects) = &self.suspects {
                        suspects.end(task, fate);
                    }
                }
                Action::Return(tasks) => self.put_back(tasks),
                Action::Fetch(queue, asked) => {
                    let (session, name) = (self.session.clone(), self.name_of(queue).into());
                    let fetching = async move {
                        let deliveries = match session.credit() {
                            Some(credit) => credit.fetch(name, asked).await,
                            None => Ok(Vec::new()),
                        };
                        Fetched { queue, asked, deliveries }
                    };
                    self.open.fetches.push(fetching.boxed());
                }
                // Dropping the handle requeues the message, so the broker delivers the parked countdown again.
                Action::Unpark(ack) => drop(ack),
                Action::Exempt(queue, change) => match exempt.last_mut() {
                    Some((last, sum)) if Arc::ptr_eq(last, &queue) => *sum += change,
                    _ => exempt.push((queue, change)),
                },
                Action::Limit(prefetch, batch) => self.acks.set_limit(prefetch, batch),
                Action::Renew { queue, limit, drains } => {
                    let (session, name) = (self.session.clone(), Arc::<str>::from(self.name_of(queue)));
                    tracing::debug!("prefetch count of {name}: {limit:?}");
                    self.open.queues.insert(name.to_string(), (queue, Some(name.clone())));
                    let renewing = async move {
                        if let Some(credit) = session.credit() {
                            credit.renew(name, limit, drains).await?;
                        }
                        Ok(Input::Renewed(queue))
                    };
                    self.open.renewals.push(renewing.boxed());
                }
                Action::Poll(queue) => {
                    let (connection, name) =
                        (self.subscriber.connection.clone(), self.name_of(queue).to_owned());
                    // Only RabbitMQ has `credit`, the control over consumers. Only there does their number matter,
                    // because the machine may cancel its own in favour of others.
                    let minds_consumers = self.session.credit().is_some();
                    let counting = async move {
                        let load = if minds_consumers {
                            connection.queue_load(&name).await
                        } else {
                            connection
                                .queue_len(&name)
                                .await
                                .map(|messages| QueueLoad { messages, consumers: 0 })
                        };
                        Ok(Input::Polled(queue, load.ok()))
                    };
                    self.open.questions.push(counting.boxed());
                }
            }
        }
        has_news
    }

    /// Returns tasks to their queues by dropping them, and discards revoked ones. `keep_fresh` has a task return as not
    /// redelivered, with a header if it was logged as received. If the broker cannot, the announcer remembers the log.
    #[expect(clippy::vec_box, reason = "executors take boxes")]
    fn put_back(&mut self, tasks: Vec<Box<Request>>) {
        tracing::debug!("{} tasks would wait for a slot, and return to their queues", tasks.len());
        self.acks.gather(|| {
            for task in tasks {
                if let Some(mut task) = self.dispatcher.receiver.unless_revoked(task)
                    && !task.keep_fresh(&*self.session)
                {
                    self.dispatcher.receiver.announcer.remember(&task.info);
                }
            }
        });
    }

    fn name_of(&self, queue: QueueId) -> &str {
        self.open.queues.iter().find(|(_, (id, _))| *id == queue).map_or("", |(name, _)| name)
    }
}
