//! Turns a call into its message and its route.

use celeriac_broker::description::priority_order::UNSTATED;
use celeriac_broker::{Address, Queue};
use celeriac_protocol::codec::{Compression, Serializer};
use celeriac_protocol::{Embed, TaskMessage};

use super::{Producer, Sender, expiration};
use crate::broker::topology::TaskQueue;
use crate::error::SendError;
use crate::publish::call::{Call, CallOptions, Expires};
use crate::publish::route::Route;

impl Producer {
    pub(super) fn message(
        &self,
        id: String,
        mut call: Call,
        sender: Sender,
    ) -> Result<(TaskMessage, Route), SendError> {
        let unknown = |kind: &str, name: &str| SendError::Encode(format!("unknown {kind} {name:?}"));
        let options = &mut call.options;
        self.router.apply(&call.task, options);
        let serializer = match options.serializer.take() {
            None => self.settings.serializer,
            Some(name) => Serializer::from_name(&name).ok_or_else(|| unknown("serializer", &name))?,
        };
        let compression = match options.compression.take() {
            None => self.settings.compression,
            Some(name) => Some(Compression::from_name(&name).ok_or_else(|| unknown("compression", &name))?),
        };
        let mut route = self.route(options);
        let (priority, reply_to) = (options.priority.or(self.settings.priority), options.reply_to.take());
        self.check_priority(priority, &route);
        let now = self.now();
        let left = options.expires.map(|expires| match expires {
            Expires::After(time) => time,
            Expires::At(time) => (time - now).to_std().unwrap_or_default(),
        });
        let (headers, body) = call.into_parts(id, now, &self.settings.origin);
        // A priority is refused if the broker's order of priorities is not set. A retry or the next step of a workflow is
        // sent anyway, because an error would end work that has begun.
        let is_new = headers.parent_id.is_none() && headers.retries == 0;
        if priority > Some(0) && is_new && self.publisher.transport().quirks().lacks_priority_order {
            return Err(SendError::Encode(UNSTATED.to_owned()));
        }
        let Embed { errbacks, chain, chord, .. } = &body.embed;
        let has_workflow = !errbacks.is_empty() || !chain.is_empty() || chord.is_some();
        let is_awaited = has_workflow || !(headers.ignore_result || sender == Sender::Scheduler);
        let mut task = TaskMessage::new(headers, &body, serializer, compression)
            .map_err(|error| SendError::Encode(error.to_string()))?;
        task.properties.priority = priority;
        task.properties.reply_to = Some(reply_to.unwrap_or_default());
        let queue = route.queue.as_ref().and_then(|topology| topology.queues.first());
        // Celery lets the broker drop every expired message (`celery/app/amqp.py`), but only a worker can store it as
        // revoked. So the broker drops it only if nobody waits for it, the settings ask for that, or its queue relies
        // on expiry.
        let relies_on_expiry = |queue: &Queue| {
            let queue = TaskQueue::from(queue.clone());
            queue.has_dead_letters() || queue.has_max_length()
        };
        let may_drop = || !is_awaited || self.settings.drops_expired || queue.is_some_and(relies_on_expiry);
        task.properties.expiration = left.filter(|_| may_drop()).and_then(expiration);
        let queue = queue.filter(|_| route.address.exchange.is_empty());
        route.delayed = queue.and_then(|queue| self.delays.of(queue, &mut task));
        Ok((task, route))
    }

    /// Takes the address out of the options: an exchange with its routing key, or else a queue.
    pub(super) fn route(&self, options: &mut CallOptions) -> Route {
        if let Some(exchange) = options.exchange.take().filter(|exchange| !exchange.is_empty()) {
            let key = options.routing_key.take().unwrap_or_else(|| self.settings.queues.default.clone());
            let known = &self.settings.queues.known;
            let queue = known.iter().find(|queue| Some(queue.name()) == options.queue.as_deref());
            let (address, queue) = (Address::exchange(exchange, key), queue.map(TaskQueue::topology));
            return Route { address, queue, delayed: None };
        }
        let name = options.queue.take().or_else(|| options.routing_key.take());
        let queue = self.settings.queues.queue(name.as_deref());
        Route { address: Address::queue(queue.name()), queue: Some(queue.topology()), delayed: None }
    }

    /// Warns of each queue that would ignore the priority which one of these tasks, or a route, gives to its calls.
    pub(crate) fn check_priorities<'a>(&self, tasks: impl Iterator<Item = &'a str>) {
        let of_task = |task| {
            let mut options = CallOptions::default();
            self.router.apply(task, &mut options);
            options
        };
        let of_routes = self.router.all().filter(|options| options.queue.is_some()).cloned();
        for mut options in tasks.map(of_task).chain(of_routes) {
            self.check_priority(options.priority.or(self.settings.priority), &self.route(&mut options));
        }
    }

    /// Whether its settings or routes give calls a priority.
    pub(crate) fn gives_priorities(&self) -> bool {
        self.settings.priority > Some(0) || self.router.all().any(|options| options.priority > Some(0))
    }

    pub(crate) fn has_warned_of_priorities(&self, queue: &str) -> bool {
        self.ignored_priorities.as_ref().is_some_and(|ignored| ignored.has_named(queue))
    }

    fn check_priority(&self, priority: Option<u8>, route: &Route) {
        // The broker of a test says nothing of the real one.
        if let Some(ignored) = &self.ignored_priorities
            && priority > Some(0)
            && self.testing.is_none()
        {
            ignored.check(&**self.publisher.transport(), route);
        }
    }
}
