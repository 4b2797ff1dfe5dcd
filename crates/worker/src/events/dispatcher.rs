//! Sends events (`celery/events/dispatcher.py`).

use std::borrow::Cow;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use celeriac_broker::{Address, Error, Published, PublisherConnection, Topology};
use celeriac_protocol::event::{Event, group_from};
use celeriac_protocol::{LamportClock, Map, Value};
use tokio::sync::Notify;

use super::groups::Groups;
use super::unsent::{TASKS, UnsentEvents};
use crate::backoff::Backoff;
use crate::cluster_traffic::ClusterTraffic;
use crate::counters::Counters;
use crate::request::RequestInfo;
use crate::topology::EventSettings;
use crate::wall::now;

/// How long the last events may take to be sent at the end.
const LAST_TIMEOUT: Duration = Duration::from_secs(2);

/// Sends events. Those of tasks are collected and sent together. The first word of a kind is its group, and
/// groups can be switched off.
pub struct Dispatcher {
    hostname: Arc<str>,
    clock: Arc<LamportClock>,
    publisher: Arc<PublisherConnection>,
    settings: EventSettings,
    exchange: Topology,
    enabled: bool,
    groups: RwLock<Groups>,
    /// Whether the group `task` is on, as `groups` says.
    tasks: AtomicBool,
    /// The offset from UTC in hours, as the bits of a float.
    utcoffset: AtomicU64,
    unsent: UnsentEvents,
    soon: Notify,
    end: Notify,
    traffic: Arc<ClusterTraffic>,
}

/// The configuration of a dispatcher.
pub(crate) struct DispatcherSettings {
    pub(crate) hostname: Arc<str>,
    pub(crate) settings: EventSettings,
    /// Counts the dropped events.
    pub(crate) counters: Arc<Counters>,
    /// Counts the sent messages.
    pub(crate) traffic: Arc<ClusterTraffic>,
    /// Whether any events are sent.
    pub(crate) enabled: bool,
    /// Whether events of tasks are sent (`worker_send_task_events`).
    pub(crate) task_events: bool,
}

impl Dispatcher {
    pub(crate) fn new(
        settings: DispatcherSettings,
        clock: Arc<LamportClock>,
        publisher: Arc<PublisherConnection>,
    ) -> Self {
        let DispatcherSettings { hostname, settings, enabled, task_events, counters, traffic } = settings;
        let groups = if task_events { Groups::all() } else { Groups::only("worker") };
        Dispatcher {
            hostname,
            clock,
            publisher,
            exchange: settings.topology(),
            utcoffset: AtomicU64::new(settings.utcoffset().to_bits()),
            settings,
            enabled,
            groups: RwLock::new(groups),
            tasks: AtomicBool::new(enabled && task_events),
            unsent: UnsentEvents::new(counters),
            soon: Notify::new(),
            end: Notify::new(),
            traffic,
        }
    }

    /// Whether any events are sent.
    pub(crate) fn is_enabled(&self) -> bool {
        self.enabled
    }

    /// Whether events of this group are sent.
    pub fn sends(&self, group: &str) -> bool {
        self.enabled && self.groups.read().unwrap_or_else(PoisonError::into_inner).has(group)
    }

    /// Whether events of tasks are sent.
    pub fn wants_tasks(&self) -> bool {
        self.tasks.load(Ordering::Relaxed)
    }

    /// Switches a group on. Returns whether it was off.
    pub fn enable(&self, group: &str) -> bool {
        self.switch(group, true)
    }

    /// Switches a group off. Returns whether it was on.
    pub fn disable(&self, group: &str) -> bool {
        self.switch(group, false)
    }

    fn switch(&self, group: &str, on: bool) -> bool {
        let mut groups = self.groups.write().unwrap_or_else(PoisonError::into_inner);
        let changed = groups.switch(group, on);
        self.tasks.store(self.enabled && groups.has(TASKS), Ordering::Relaxed);
        changed
    }

    /// Sends an event soon, perhaps together with others. While the broker is unavailable, a limited number
    /// is kept.
    pub fn send(&self, kind: impl Into<Cow<'static, str>>, fields: Map) {
        let kind = kind.into();
        if self.sends(group_from(&kind)) {
            self.push(self.event(kind, fields));
        }
    }

    /// Sends an event of a task. `fill` adds further fields.
    pub fn task(&self, kind: &'static str, info: &RequestInfo, fill: impl FnOnce(&mut Map)) {
        if !self.wants_tasks() || !info.task.sends_events() {
            return;
        }
        let mut fields = Map::with_capacity(12);
        fields.insert("uuid", info.headers.id.as_str());
        fill(&mut fields);
        self.push(self.event(Cow::Borrowed(kind), fields));
    }

    /// Publishes an event now. It is not kept if that fails.
    ///
    /// # Errors
    /// Those of [`PublisherConnection::publish_to`].
    pub async fn publish(&self, kind: impl Into<Cow<'static, str>>, fields: Map) -> Result<(), Error> {
        self.publish_now(kind.into(), fields, false).await.map(drop)
    }

    /// Publishes an event now, and returns whether any queue received it.
    pub(crate) async fn publish_mandatory(
        &self,
        kind: &'static str,
        fields: Map,
    ) -> Result<Published, Error> {
        self.publish_now(Cow::Borrowed(kind), fields, true).await
    }

    /// Publishes an event now, perhaps on behalf of another worker. Without `clock`, the own logical clock
    /// advances.
    pub(crate) async fn publish_as(
        &self,
        hostname: &str,
        pid: Option<i64>,
        clock: Option<u64>,
        kind: &'static str,
        fields: Map,
    ) -> Result<(), Error> {
        if !self.sends(group_from(kind)) {
            return Ok(());
        }
        let clock = clock.unwrap_or_else(|| self.clock.forward());
        let event = Event {
            kind: Cow::Borrowed(kind),
            hostname: hostname.to_owned(),
            utcoffset: Some(self.utcoffset()),
            pid,
            clock: Some(clock),
            timestamp: now(),
            fields,
        };
        let routing_key = event.routing_key();
        self.transmit(hostname, &routing_key, event.into_value(), false).await.map(drop)
    }

    async fn publish_now(
        &self,
        kind: Cow<'static, str>,
        fields: Map,
        mandatory: bool,
    ) -> Result<Published, Error> {
        if !self.sends(group_from(&kind)) {
            return Ok(Published::Accepted);
        }
        let event = self.event(kind, fields);
        self.utcoffset.store(self.settings.utcoffset().to_bits(), Ordering::Relaxed);
        let routing_key = event.routing_key();
        self.transmit(&self.hostname, &routing_key, event.into_value(), mandatory).await
    }

    fn utcoffset(&self) -> f64 {
        f64::from_bits(self.utcoffset.load(Ordering::Relaxed))
    }

    fn event(&self, kind: Cow<'static, str>, fields: Map) -> Event {
        Event {
            kind,
            hostname: self.hostname.to_string(),
            utcoffset: Some(self.utcoffset()),
            pid: Some(crate::main_pid::get().into()),
            clock: Some(self.clock.forward()),
            timestamp: now(),
            fields,
        }
    }

    fn push(&self, event: Event) {
        if self.unsent.push(event) {
            self.soon.notify_one();
        }
    }

    /// Sends collected events until [`end`](Self::end) is called, then the rest within a time limit, because
    /// the broker may accept nothing. Events that were collected while the broker was unavailable are sent
    /// first.
    pub(crate) async fn run(&self) {
        self.soon.notify_one();
        let mut backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
        loop {
            tokio::select! {
                biased;
                () = self.end.notified() => return last(self.flush()).await,
                () = self.soon.notified() => {}
            }
            loop {
                let flush = self.flush();
                tokio::pin!(flush);
                let flushed = tokio::select! {
                    biased;
                    flushed = &mut flush => flushed,
                    () = self.end.notified() => return last(flush).await,
                };
                let Err(error) = flushed else { break };
                tracing::debug!("events wait: {error}");
                tokio::select! {
                    // The broker may be available again.
                    () = self.end.notified() => return last(self.flush()).await,
                    () = tokio::time::sleep(backoff.next()) => {}
                }
            }
            backoff.reset();
        }
    }

    /// Ends [`run`](Self::run).
    pub(crate) fn end(&self) {
        self.end.notify_one();
    }

    /// Sends all collected events. Only events of tasks are sent together: Celery's gossip cannot read lists.
    async fn flush(&self) -> Result<(), Error> {
        loop {
            let batch = self.unsent.take();
            let Some(first) = batch.events().first() else { return Ok(()) };
            let (routing_key, body) = if first.group() == TASKS {
                let events = batch.events().iter().cloned().map(Event::into_value);
                ("task.multi".to_owned(), Value::List(events.collect()))
            } else {
                (first.routing_key(), first.clone().into_value())
            };
            self.transmit(&self.hostname, &routing_key, body, false).await?;
            batch.sent();
        }
    }

    async fn transmit(
        &self,
        hostname: &str,
        routing_key: &str,
        body: Value,
        mandatory: bool,
    ) -> Result<Published, Error> {
        let message = match self.settings.message(hostname, &body) {
            Ok(message) => message,
            Err(error) => {
                tracing::error!("an event cannot be encoded: {error}");
                return Ok(Published::Accepted);
            }
        };
        let address = Address { mandatory, ..Address::exchange(&self.settings.exchange, routing_key) };
        let published = self.publisher.publish_to(&self.exchange, &address, message).await?;
        self.traffic.sent(&counted(routing_key));
        Ok(published)
    }
}

/// The kind as which a message is counted. A message about tasks may contain events of several kinds.
fn counted(routing_key: &str) -> Cow<'static, str> {
    match routing_key.strip_prefix(TASKS).is_some_and(|rest| rest.starts_with('.')) {
        true => Cow::Borrowed("task-*"),
        false => Cow::Owned(routing_key.replace('.', "-")),
    }
}

/// Sends the last events within a time limit.
async fn last(flush: impl Future<Output = Result<(), Error>>) {
    match tokio::time::timeout(LAST_TIMEOUT, flush).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::debug!("the last events could not be sent: {error}"),
        Err(_) => tracing::debug!("the last events could not be sent within {LAST_TIMEOUT:?}"),
    }
}

#[cfg(test)]
mod tests {
    use celeriac_broker::{MemoryTransport, Prefetch, Subscription};

    use super::*;

    fn dispatcher(transport: &MemoryTransport) -> Dispatcher {
        let settings = DispatcherSettings {
            hostname: "w1@test".into(),
            settings: EventSettings::default(),
            counters: Arc::default(),
            traffic: Arc::default(),
            enabled: true,
            task_events: true,
        };
        Dispatcher::new(
            settings,
            Arc::default(),
            Arc::new(PublisherConnection::new(Arc::new(transport.clone()))),
        )
    }

    #[tokio::test]
    async fn events_wait_until_they_can_be_sent() {
        let transport = MemoryTransport::new();
        transport.halt();
        let dispatcher = dispatcher(&transport);
        dispatcher.send("task-test", Map::from_iter([("number", Value::Int(7))]));
        assert!(dispatcher.flush().await.is_err());
        let kept = dispatcher.unsent.take();
        assert_eq!(kept.events()[0].fields.get("number"), Some(&Value::Int(7)));
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_events_are_sent_when_the_broker_has_just_come_back() {
        let transport = MemoryTransport::new();
        transport.halt();
        let dispatcher = dispatcher(&transport);
        dispatcher.send("task-test", Map::default());
        let running = dispatcher.run();
        tokio::pin!(running);
        tokio::time::timeout(Duration::from_millis(1), &mut running).await.unwrap_err();
        transport.resume();
        dispatcher.end();
        running.await;
        assert!(dispatcher.unsent.take().events().is_empty());
    }

    #[tokio::test]
    async fn only_events_of_tasks_are_sent_together() {
        let transport = MemoryTransport::new();
        let dispatcher = dispatcher(&transport);
        for kind in ["task-a", "task-b", "worker-c-d", "worker-e", "my-f", "task-g"] {
            dispatcher.send(kind, Map::default());
        }
        let connection = dispatcher.publisher.connection().await.unwrap();
        let topology = EventSettings::default().listener("test", "#");
        connection.declare(&topology).await.unwrap();
        let (session, mut inbox) = connection.open_session(Prefetch::Unlimited).await.unwrap();
        session.subscribe(&Subscription::new(&topology.queues[0].name)).await.unwrap();
        dispatcher.flush().await.unwrap();
        let mut sent = Vec::new();
        for _ in 0..5 {
            let Some(celeriac_broker::Event::Delivery(delivery)) = inbox.recv().await else { panic!() };
            let body = delivery.message.decode(&Default::default()).unwrap();
            sent.push((delivery.routing_key, body.as_list().map(<[_]>::len)));
        }
        let sent: Vec<_> = sent.iter().map(|(key, count)| (key.as_str(), *count)).collect();
        let expected = [
            ("task.multi", Some(2)),
            ("worker.c.d", None),
            ("worker.e", None),
            ("my.f", None),
            ("task.multi", Some(1)),
        ];
        assert_eq!(sent, expected);
    }
}
