"""Stands for Celery's consumer in bootsteps, signals and control commands. Its methods call the messenger (Rust)."""

from __future__ import annotations

import os
import sys
from functools import partial
from typing import Any

from celery.utils.log import worker_logger
from celery.utils.time import rate
from kombu import Exchange, Queue, binding
from kombu.utils.limits import TokenBucket

from .. import messenger
from ..compat import installed, private_names
from ..pools.runner import has_own_strategy, needs_celery_pool
from ..report.tasks import task_facts
from ..steps import proxies
from ..steps.blueprint import Blueprint, Missing, Unsupported


class ConsumerBlueprint(Blueprint):
    """An app with consumer steps also finds `Mingle` and `Gossip` among the steps, and may extend them."""

    def step_class(self, cls: Any) -> Any:
        """Gives our `Gossip` or `Mingle` for Celery's, and puts ours beneath an app's subclass of them."""
        from ..steps import gossip, mingle

        for ours in (gossip.Gossip, mingle.Mingle):
            if cls is ours.__base__:
                return ours
            if issubclass(cls, ours.__base__):
                return type(cls)(cls.__name__, (cls, ours), {"__module__": cls.__module__, "name": cls.name})
        return super().step_class(cls)

    def claim_steps(self) -> Any:
        steps = super().claim_steps()
        if not steps:
            return steps
        installed.require(private_names.CONSUMER_STEPS)
        from celery.worker.consumer import Gossip, Mingle

        return {Mingle.name: Mingle, Gossip.name: Gossip, **steps}


class Consumer:
    """What the guide "Extensions and Bootsteps" documents of `celery.worker.consumer.Consumer`."""

    # Task messages go from the messenger to the pool, and do not pass through this object. Using a `Missing` attribute
    # raises an error. With `handles_messages`, even `--ignore-unsupported` cannot leave out the step that uses it.
    strategies, apply_eta_task, on_task_message, on_task_request = Missing(), Missing(), Missing(), Missing()
    on_unknown_task = Missing()
    on_unknown_message, on_invalid_task, on_decode_error, create_task_handler, loop = (
        Missing(handles_messages=True) for _ in range(5)
    )

    #: The connection of the consumer steps, see `steps/connection.py`.
    connection: Any = None
    connection_errors: tuple[type[Exception], ...] = ()
    channel_errors: tuple[type[Exception], ...] = ()
    restart_count = -1

    def __init__(self, worker: Any) -> None:
        options = worker.options
        self.app, self.controller, self.hostname, self.pid = worker.app, worker, worker.hostname, os.getpid()
        self.pool, self.hub, self.timer = worker.pool, worker.hub, worker.timer
        self.conninfo = worker._conninfo
        self.amqheartbeat = self.app.conf.broker_heartbeat
        self.disable_rate_limits = worker.disable_rate_limits
        self.prefetch_multiplier = worker.prefetch_multiplier
        self.initial_prefetch_count = (worker.max_concurrency or worker.concurrency) * worker.prefetch_multiplier
        self.qos = proxies.QoS(self.initial_prefetch_count)
        self.event_dispatcher = proxies.EventDispatcher(self.app, self.hostname)
        heart = proxies.Heart(self.event_dispatcher, options.get("heartbeat_interval"))
        self.heart = None if options.get("without_heartbeat") else heart
        self._gossip: Any = None
        self.task_consumer = TaskConsumer(self)
        self.task_buckets = TaskBuckets(self)
        #: The options of the tasks, as the messenger knows them.
        self.declared: dict[str, dict[str, Any]] = {}
        self.steps: list[Any] = []
        self.blueprint = ConsumerBlueprint(self.app.steps["consumer"], name="Consumer")

    def __repr__(self) -> str:
        return f"<Consumer: {self.hostname} ({self.blueprint.human_state()})>"

    @property  # type: ignore[misc]
    def __class__(self) -> Any:
        """Makes `isinstance` take this for Celery's class. Inheriting from it would bring methods that do not work."""
        return getattr(sys.modules.get("celery.worker.consumer"), "Consumer", Consumer)

    @property
    def gossip(self) -> Any:
        """It is created when the app first uses it. Until then the messenger sends no changes of the cluster."""
        if self._gossip is None:
            from ..steps.gossip import Gossip

            Gossip(self, **self.controller.options)
        return self._gossip

    @gossip.setter
    def gossip(self, gossip: Any) -> None:
        self._gossip = gossip

    def attach(self) -> None:
        """Runs once the messenger takes calls, and has it report cluster changes if the app has used `gossip`."""
        if self._gossip is not None:
            self._gossip.follow()

    def connection_for_read(self, heartbeat: float | None = None) -> Any:
        return self.app.connection_for_read(heartbeat=heartbeat)

    def connection_for_write(self, url: str | None = None, heartbeat: float | None = None) -> Any:
        return self.app.connection_for_write(url=url, heartbeat=heartbeat)

    def call_soon(self, callback: Any, *args: Any, **kwargs: Any) -> Any:
        return self.hub.call_soon(partial(callback, *args, **kwargs))

    def add_task_queue(
        self, queue: Any, exchange: Any = None, exchange_type: Any = None, routing_key: Any = None, **options: Any
    ) -> None:
        if isinstance(queue, Queue):
            options = queue.as_dict()
            options.update(queue_durable=options.pop("durable"), queue_auto_delete=options.pop("auto_delete"))
            queue, exchange, routing_key = options.pop("name"), queue.exchange, queue.routing_key
        options = {**options, **binding_options(exchange, routing_key, exchange_type)}
        options["bindings"] = [binding_options(one.exchange, one.routing_key) for one in options.get("bindings") or ()]
        messenger.call("add_consumer", queue=queue, **options)

    def cancel_task_queue(self, queue: str) -> None:
        messenger.call("cancel_consumer", queue=queue)

    def update_strategies(self) -> None:
        """Prepares the tasks, and tells the messenger of those that the app has added or changed since the report."""
        runner = self.controller.runner
        runner.prepare_coroutines()
        runner.update_tasks()
        tasks = {name: task_facts(task, notes=[]) for name, task in self.app.tasks.items()}
        changed = {name: facts for name, facts in tasks.items() if facts != self.declared.get(name)}
        self.declared = tasks
        if not messenger.is_connected():
            return
        for name in changed:
            if needs_celery_pool(self.app.tasks[name]) and not runner.uses_celery_pool:
                worker_logger.error("%s has its own Request or Strategy; restart the worker to use it", name)
            elif has_own_strategy(self.app.tasks[name]):
                messenger.call("own_strategy", task=name)
        if changed:
            messenger.call("tasks", tasks=changed)

    def bucket_for_task(self, type: Any) -> Any:
        limit = rate(getattr(type, "rate_limit", None))
        return TokenBucket(limit, capacity=1) if limit else None

    def reset_rate_limits(self) -> None:
        """Applies the `rate_limit` of each task where the app has changed it."""
        for name, task in self.app.tasks.items():
            self.task_buckets.set_limit(name, task.rate_limit)


class TaskBuckets:
    """`consumer.task_buckets`. The messenger counts the tokens, so only the rate of a bucket has an effect."""

    def __init__(self, consumer: Consumer) -> None:
        self.limits = {name: task.rate_limit for name, task in consumer.app.tasks.items()}

    def __getitem__(self, name: str) -> Any:
        limit = rate(self.limits.get(name))
        return TokenBucket(limit, capacity=1) if limit else None

    def __setitem__(self, name: str, bucket: Any) -> None:
        is_plain = bucket is None or (type(bucket) is TokenBucket and bucket.capacity == 1)
        if not (is_plain and messenger.is_connected()):
            raise Unsupported("consumer.task_buckets takes only None or a TokenBucket of capacity 1, from start() on")
        self.set_limit(name, bucket and bucket.fill_rate)

    def get(self, name: str, default: Any = None) -> Any:
        return self[name] or default

    def set_limit(self, name: str, limit: Any) -> None:
        # Before the start no call is needed: the report has the limits of all tasks.
        if messenger.is_connected() and limit != self.limits.get(name):
            messenger.call("rate_limit", task_name=name, rate_limit=limit)
        self.limits[name] = limit


class TaskConsumer:
    """`consumer.task_consumer`: the methods of `kombu.Consumer` that choose queues."""

    on_message, callbacks, register_callback = (Missing(handles_messages=True) for _ in range(3))
    channel = Missing()

    def __init__(self, consumer: Consumer) -> None:
        self.consumer = consumer
        self.add_queue = consumer.add_task_queue
        self.paused: list[Any] = []

    @property
    def queues(self) -> list[Any]:
        return [queue_from_dict(one) for one in messenger.call("active_queues")]

    def consuming_from(self, queue: Any) -> bool:
        return getattr(queue, "name", queue) in (one.name for one in self.queues)

    def cancel_by_queue(self, queue: Any) -> None:
        self.consumer.cancel_task_queue(getattr(queue, "name", queue))

    def cancel(self) -> None:
        for queue in self.queues:
            self.cancel_by_queue(queue)
            self.paused.append(queue)

    def consume(self) -> None:
        while self.paused:
            self.add_queue(self.paused.pop())

    def purge(self) -> int:
        with self.consumer.connection_for_write() as connection:
            return sum(queue(connection).purge() for queue in self.queues)

    def qos(self, prefetch_size: int = 0, prefetch_count: int = 0, apply_global: bool = False) -> None:
        messenger.call("prefetch", count=prefetch_count)


def binding_options(exchange: Any, routing_key: str | None, exchange_type: str | None = None) -> dict[str, Any]:
    """An exchange or its name, and a routing key, as arguments of the command `add_consumer`."""
    if not isinstance(exchange, Exchange):
        return {"exchange": exchange, "exchange_type": exchange_type, "routing_key": routing_key}
    options = {f"exchange_{name}": getattr(exchange, name) for name in ("type", "durable", "auto_delete", "arguments")}
    return {"exchange": exchange.name, "routing_key": routing_key, **options}


def queue_from_dict(fields: dict[str, Any]) -> Any:
    """A queue of `inspect active_queues`."""
    bindings = [binding(Exchange(**one["exchange"]), one["routing_key"]) for one in fields["bindings"]]
    return Queue(**{**fields, "exchange": Exchange(**fields["exchange"]), "bindings": bindings})
