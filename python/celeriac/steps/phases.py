"""Runs the app's bootsteps and their event loop. The messenger says when they start and stop.

`crates/python/src/bootsteps.rs` has the order of the phases, which are the methods `on_*`.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

from celery import bootsteps
from celery.exceptions import WorkerTerminate
from celery.utils.log import worker_logger
from celery.worker import state

from .. import messenger
from .blueprint import overrides, steps_info
from .consumer_steps import ConsumerSteps


class Phases:
    """Has a method for each phase. `start`, `close` and `stop` have no effect the second time."""

    def __init__(self, worker: Any) -> None:
        self.worker = worker
        self.blueprint = worker.blueprint
        self.consumer_steps = ConsumerSteps(worker.consumer)
        self.hub = worker.hub
        self.loop = self.hub.create_loop()
        self.has_started = self.has_failed = worker.is_shutting_down = False

    def turn(self) -> None:
        """Runs the timers that are due, waits for the sockets, and runs their handlers."""
        with self.guarded():
            if not self.worker.is_shutting_down and messenger.is_connected():
                state.maybe_shutdown()
            if self.loop.gi_frame is None:  # it is closed, or an exception has ended it
                self.loop = self.hub.create_loop()
            next(self.loop, None)

    def enter(self, phase: str, arguments: dict[str, Any]) -> Any:
        with self.guarded():
            return getattr(self, "on_" + phase)(**arguments)

    def on_start(self, ignore_unsupported: bool = False) -> None:
        if self.blueprint.state is not None:
            return
        worker = self.worker
        self.blueprint.ignores_unsupported = worker.consumer.blueprint.ignores_unsupported = ignore_unsupported
        self.blueprint.start(worker)
        self.has_started = True
        worker.register_with_event_loop(self.hub)

    def on_connected(self) -> None:
        if self.has_started and self.blueprint.state == bootsteps.RUN:
            self.loop.close()  # only a new loop propagates the errors of the connection
            self.consumer_steps.start()

    def on_ready(self) -> None:
        """The queues are declared, and the first task is received after this."""
        consumer = self.worker.consumer
        consumer.update_strategies()
        self.worker.ready_callback(consumer)

    def on_disconnected(self) -> None:
        if self.blueprint.state == bootsteps.RUN:
            self.consumer_steps.disconnect()

    def on_close(self) -> None:
        if self.has_started and self.blueprint.state == bootsteps.RUN:
            self.blueprint.send_all(self.worker, "close", "closing", reverse=False, propagate=False)
            self.blueprint.state = bootsteps.CLOSE
            self.consumer_steps.stop()

    def on_stop(self, cold: bool = False) -> None:
        self.enter("close", {})
        if self.blueprint.state != bootsteps.CLOSE:
            return
        for step in reversed(self.worker.steps):
            # A cold shutdown calls `terminate` if the step overrides it or has an `obj`. Otherwise it calls `stop`.
            method = "terminate" if cold and (overrides(step, "terminate") or getattr(step, "obj", None)) else "stop"
            try:
                getattr(step, method)(self.worker)
            except Exception as error:
                worker_logger.exception("Error on stopping %s: %r", step.alias, error)
        self.blueprint.state = bootsteps.TERMINATE
        self.consumer_steps.shutdown()
        self.hub.timer.clear()

    def on_info(self) -> Any:
        try:
            return steps_info(self.worker)
        except Exception as error:
            worker_logger.exception("Control command error: %r", error)

    def on_gossip(self, change: str, member: dict[str, Any]) -> None:
        self.worker.consumer.gossip.notify(change, member)

    def on_elected(self, topic: str, action: Any) -> None:
        self.worker.consumer.gossip.act(topic, action)

    @contextmanager
    def guarded(self) -> Iterator[None]:
        """Handles what the app raises as Celery's worker does (`celery/worker/worker.py`, `start`)."""
        try:
            yield
        except SystemExit as error:
            self.request_exit(error.code, cold=isinstance(error, WorkerTerminate))
        except KeyboardInterrupt:
            self.request_exit(1, cold=False)
        except Exception as error:
            if self.consumer_steps.is_connection_error(error):
                self.consumer_steps.reconnect(error)
            elif not self.has_failed:  # a reader that fails does so in every turn of the loop
                self.has_failed = True
                worker_logger.critical("Unrecoverable error: %r", error, exc_info=True)
                self.request_exit(1, cold=False)

    def request_exit(self, code: Any, cold: bool) -> None:
        if not messenger.is_connected():
            raise SystemExit(code)
        self.worker.is_shutting_down = True
        with suppress(OSError, RuntimeError):  # the messenger has ended already
            messenger.call("exit", code=code, cold=cold)
