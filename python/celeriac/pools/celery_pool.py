"""Runs tasks with Celery's own strategy, request and pool classes, or with those that the app puts in their place.

The messenger (`crates/python/src/celery_pool.rs`) keeps countdowns, rate limits and the prefetched tasks. It hands a
task over when a slot is free, or at once if the task has its own strategy. A `Delivery` then settles its message.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Callable
from contextlib import suppress
from functools import partial, wraps
from typing import Any

from celery import signals
from celery.exceptions import Ignore, InvalidTaskError, Reject, Retry
from celery.utils.log import get_logger
from celery.worker import components, state
from celery.worker import request as celery_request
from kombu.exceptions import ContentDisallowed, DecodeError
from kombu.utils.encoding import safe_repr

from .. import answers, guards, lost, messenger
from ..messenger.live_stacks import REPORTER
from ..system.processes import Processes
from .runner import Runner, has_own_strategy

logger = get_logger("celery.worker.consumer.consumer")


def report_stacks(**_: Any) -> None:
    REPORTER.start()  # a thread that tells the messenger the stacks of running tasks


def send_as_consumer(send: Callable[..., Any], /, sender: Any, **arguments: Any) -> Any:
    """Receivers get the consumer that the other signals have."""
    return send(sender=sender.consumer if type(sender) is StrategyConsumer else sender, **arguments)


class CeleryPool(Runner):
    uses_celery_pool = True

    def __init__(self, worker: Any, name: str) -> None:
        super().__init__(worker, name)
        if worker.pool_cls.is_green:
            from ..system.green import share_event_loop

            share_event_loop(worker.hub, "eventlet" if "eventlet" in str(worker.pool_cls.__mro__) else "gevent")
        self.pool = components.Pool(worker, autoscale=worker.autoscale).create(worker)
        classes = str(worker.pool_cls.__mro__)
        if worker.pool_cls.is_green or "celery.concurrency.thread." in classes or "celery.concurrency.solo." in classes:
            self.pool.apply_async = partial(self.apply_watched, self.pool.apply_async)
        guards.guard_tracers(self.pool)  # so that each task's last writes outlast an outage (`guards/ending.py`)
        self.strategies: dict[str, Callable[..., Any]] = {}
        #: The unfinished requests by their *tokens*, the messenger's numbers. Each has its `Delivery` in
        #: `message.actions`.
        self.requests: dict[int, Any] = {}
        self.is_running = False
        if getattr(signals.task_received.send, "func", None) is not send_as_consumer:
            signals.task_received.send = partial(send_as_consumer, signals.task_received.send)

    def shape(self) -> tuple[int, int]:
        """One process, as the messenger sees it, which runs as many tasks at once as the pool does."""
        return 1, self.pool.limit or self.worker.concurrency

    def start(self, processes: Processes) -> None:
        celery_request.__optimize__()  # it notes the log level at its import, which Celery's worker does later
        if "celery.concurrency.prefork." in str(self.worker.pool_cls.__mro__):
            signals.worker_process_init.connect(report_stacks)
        else:
            REPORTER.start()
        with suppress(Exception):  # the report names the error
            guards.install_for_celery_pool(self.app)  # Celery's banner loads the backend before the pool forks
        self.pool.start()
        self.is_running = True
        self.pool.register_with_event_loop(self.worker.hub)

    def update_tasks(self) -> None:
        consumer = StrategyConsumer(self.worker.consumer, self.execute)
        self.strategies = {name: task.start_strategy(self.app, consumer) for name, task in self.app.tasks.items()}
        super().update_tasks()

    def receive(self, token: int, name: str, *call: Any) -> None:
        """Passes a message to its strategy (`celery/worker/consumer/consumer.py`, `create_task_handler`)."""
        delivery = Delivery(token)
        try:
            message = Message(self.app, delivery, *call)
            self.strategies[name](message, None, delivery.ack, delivery.reject, set())
        except (ContentDisallowed, DecodeError, InvalidTaskError) as error:
            delivery.settle("task_unreadable", reason=answers.cut(safe_repr(error)))
        except BaseException:  # this ends the worker, which must not wait for the task
            delivery.give_up()
            raise

    def execute(self, request: Any) -> None:
        """`consumer.on_task_request`: gives a request to the pool, and follows it."""
        if isinstance(request.message, Message):
            token = request.message.actions.token
            self.requests[token] = request
            request.message.actions.on_dropped = partial(self.requests.pop, token, None)
            self.follow(request, request.message.actions)
        self.worker.process_task(request)

    def follow(self, request: Any, delivery: Delivery) -> None:
        """Wraps the callbacks that the pool gets. The app's own methods run within."""
        on_accepted = request.on_accepted

        def accepted(pid: int, time_accepted: float) -> Any:
            delivery.start(pid)
            return on_accepted(pid, time_accepted)

        def ending(method: Callable[..., Any], outcome: Callable[..., str | None]) -> Callable[..., Any]:
            def end(*args: Any, **kwargs: Any) -> Any:
                if stop := stop_of(*args):  # before the request acknowledges it as ignored
                    delivery.call("task_stopped", stop=stop)
                try:
                    return method(*args, **kwargs)
                finally:
                    if found := outcome(*args, **kwargs):
                        exception = exception_of(*args) if found == "failed" else ""
                        delivery.finish("revoked" if request._already_revoked else found, exception)

            return end

        request.on_accepted = accepted
        request.on_success = ending(request.on_success, outcome_of_return)
        request.on_failure = ending(request.on_failure, outcome_of_error)
        request.on_timeout = ending(request.on_timeout, lambda soft, timeout: None if soft else "failed")

    def apply_watched(self, apply_async: Callable[..., Any], target: Any, *args: Any, **options: Any) -> Any:
        """Reports a tracer's exception, as from `Task.on_failure`. Pools of one process call no callback for it."""
        failures = []

        @wraps(target)
        def watched(*call: Any, **keywords: Any) -> Any:
            try:
                return target(*call, **keywords)
            except Exception as error:
                for request in list(self.requests.values()):
                    if any(part is request.request_dict for part in call):
                        request.message.actions.tracer_failed(error)
                failures.append(error)
                raise

        try:
            return apply_async(watched, *args, **options)
        except Exception as error:
            if error not in failures:
                raise
            # Only `solo` raises the tracer's error here. Celery takes some of these for a lost connection, and goes on.
            logger.error("Task handler raised error: %r", error, exc_info=True)
            return None

    def on_terminate(self, token: int, signal: int) -> None:
        """Terminates a request. One that its strategy has not passed to the pool yet is not known here."""
        if request := self.requests.get(token):
            try:
                request.terminate(self.pool, signal)
            except NotImplementedError:
                logger.warning("%s keeps running: its pool cannot terminate a task", request.humaninfo())

    def on_cancel_late(self) -> None:
        for request in list(self.requests.values()):
            if request.task.acks_late:
                with suppress(NotImplementedError):
                    request.cancel(self.pool)

    def on_resize(self, change: int) -> None:
        """Grows or shrinks the pool if it can. If not, the messenger still limits how many tasks it gets."""
        for part in (self.pool, self.worker.semaphore):
            if method := getattr(part, "grow" if change > 0 else "shrink", None):
                with suppress(ValueError):  # billiard shrinks only by idle processes
                    method(abs(change))
        # As Celery's autoscaler does; the pool's own timer would start the processes up to 5 s later.
        if maintain := getattr(self.pool, "maintain_pool", None):
            maintain()

    def on_stop(self, cold: bool) -> None:
        """A cold shutdown cancels all requests. If that succeeds, a custom strategy's own pool calls may finish."""
        self.quiet()
        self.is_running = False
        if cold or state.should_terminate:
            state.should_terminate = True
            are_terminated = [self.cancel(request) for request in list(self.requests.values())]
            if not all(are_terminated) or not any(map(has_own_strategy, self.app.tasks.values())):
                self.pool.terminate()
                return
        self.pool.close()
        self.pool.stop()

    def cancel(self, request: Any) -> bool:
        """Returns whether the request is terminated."""
        # The message of a late task goes back to its queue, whatever its request makes of the termination.
        request.message.actions.is_abandoned = request.task.acks_late
        if not request.time_start:
            return False
        if request.task.acks_late:
            request._already_cancelled = True
        else:
            request._announce_cancelled()
        try:
            # It then ends with `Terminated`. A `WorkerLostError` would be stored as a failure.
            self.pool.terminate_job(request.worker_pid, signal.SIGTERM)
        except NotImplementedError:
            return False
        return True

    def quiet(self) -> None:
        """Requests that wait for Celery's semaphore return to their queue."""
        if (semaphore := self.worker.semaphore) is None:
            return
        waiting = [argument for _, arguments, *_ in semaphore._waiting for argument in arguments]
        semaphore._waiting.clear()
        for request in waiting:
            if isinstance(getattr(request, "message", None), Message):
                request.message.actions.give_up()

    def close(self) -> None:
        if self.is_running:
            self.pool.terminate()

    def has_abandoned_tasks(self) -> bool:
        return any(request.worker_pid == os.getpid() for request in self.requests.values())


class Delivery:
    """Settles one message through the messenger, which knows it by its `token`. Any thread may use it."""

    def __init__(self, token: int) -> None:
        self.token = token
        self.has_started = self.is_abandoned = False  # once abandoned, it tells the messenger nothing more
        self.on_dropped: Callable[[], Any] = lambda: None  # removes its request from `CeleryPool.requests`

    def start(self, pid: int) -> None:
        self.has_started = True
        # The green pools give the id of a greenlet, which exceeds Linux's largest pid, 2**22.
        self.call("task_started", pid=pid if pid < 2**22 else os.getpid())

    def ack(self, *_: Any) -> None:
        self.settle("task_ack")

    def reject(self, logger: Any = None, errors: Any = (), requeue: bool = False) -> None:
        self.settle("task_reject", requeue=requeue)

    def settle(self, method: str, **arguments: Any) -> None:
        self.call(method, **arguments)
        if not self.has_started:
            self.on_dropped()

    def give_up(self) -> None:
        """Returns the message to its queue, unless it is acknowledged."""
        self.finish("rejected")

    def finish(self, outcome: str, exception: str = "") -> None:
        self.on_dropped()
        self.call("task_finished", outcome=outcome, exception=exception)

    def tracer_failed(self, error: Exception) -> None:
        self.on_dropped()
        self.call("tracer_failed", exception=answers.cut(safe_repr(error)))

    def call(self, method: str, **arguments: Any) -> None:
        if messenger.is_connected() and not self.is_abandoned:
            messenger.call(method, token=self.token, **arguments)


class Message(lost.Delivered):
    """A message that a strategy may settle by itself."""

    def reject(self, requeue: bool = False) -> None:
        self.actions.reject(requeue=requeue)

    def requeue(self) -> None:
        self.reject(requeue=True)


class StrategyConsumer:
    """The consumer as strategies see it: the messenger has waited for countdowns and rate limits already."""

    disable_rate_limits = True
    _limit_task = _limit_post_eta = None

    def __init__(self, consumer: Any, execute: Callable[[Any], None]) -> None:
        self.consumer = consumer
        self.on_task_request = execute
        self.qos = FixedQoS(consumer.qos.value)
        self.event_dispatcher = TaskEvents(consumer.event_dispatcher)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.consumer, name)

    @property  # type: ignore[misc]
    def __class__(self) -> Any:
        return self.consumer.__class__

    def apply_eta_task(self, request: Any) -> None:
        state.task_reserved(request)
        self.on_task_request(request)


class FixedQoS:
    """The messenger keeps tasks with a countdown out of the prefetch count by itself."""

    def __init__(self, value: int) -> None:
        self.value = value

    def increment_eventually(self, n: int = 1) -> int:
        return self.value

    decrement_eventually = increment_eventually


class TaskEvents:
    """The event dispatcher of strategies. It drops `task-received`, which the messenger has sent."""

    enabled = True

    def __init__(self, dispatcher: Any) -> None:
        self.dispatcher = dispatcher

    def send(self, type: str, **fields: Any) -> None:
        if type != "task-received" and messenger.is_connected():
            self.dispatcher.send(type, **fields)


def outcome_of_return(returned: Any, **_: Any) -> str:
    """The outcome for the argument of `on_success`: the tracer's tuple, or a `BaseException` that has escaped it."""
    if not isinstance(returned, tuple):
        return "failed"
    has_failed, value, _runtime = returned
    return outcome_of_error(value) if has_failed else "succeeded"


def stop_of(ending: Any = None, *_: Any) -> str | None:
    """Why a resumable task has stopped at a checkpoint, from the first argument of `on_success` or `on_failure`."""
    info = ending[1] if isinstance(ending, tuple) else ending
    return getattr(answers.exception(info), "celeriac_stop", None) if hasattr(info, "exception") else None


def exception_of(ending: Any = None, *_: Any) -> str:
    """The repr of a failure, from the first argument of `on_success`, `on_failure` or `on_timeout`."""
    if ending is None or isinstance(ending, bool):  # `on_timeout` gets the flag `soft`
        return "TimeLimitExceeded()"
    info = ending[1] if isinstance(ending, tuple) else ending
    return str(answers.cut(safe_repr(answers.exception(info) if hasattr(info, "exception") else info)))


def outcome_of_error(exc_info: Any, *_: Any, **__: Any) -> str:
    error = answers.exception(exc_info)
    return "retried" if isinstance(error, Retry) else "rejected" if isinstance(error, (Ignore, Reject)) else "failed"
