"""Runs the app's bootsteps and their event loop in the service. The parent says when they start and stop.

`crates/python/src/bootsteps.rs` has the order of the phases, which are the methods `on_*`.
"""

from __future__ import annotations

import signal
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

from celery import bootsteps
from celery.exceptions import WorkerTerminate
from celery.utils.log import worker_logger
from celery.worker import state
from kombu.asynchronous import set_event_loop

from . import parent
from .consumer_steps import ConsumerSteps


def features(worker: Any) -> list[str]:
    """What the parent needs to know: which blueprints have steps, and whether one adds to `inspect stats`."""
    has_info = any(overrides(step, "info") for step in worker.steps + worker.consumer.steps)
    # `steps` lacks a plain `Step`, whose timers and handlers need the event loop too.
    found = {"worker": worker.blueprint.order, "consumer": worker.consumer.blueprint.order, "info": has_info}
    return [name for name, is_there in found.items() if is_there]


class Steps:
    """A phase that comes twice has no effect the second time."""

    def __init__(self, worker: Any, fd: int) -> None:
        self.worker = worker
        self.blueprint = worker.blueprint
        self.consumer_steps = ConsumerSteps(worker.consumer)
        self.hub = set_event_loop(worker.hub)
        renew_poller(self.hub)
        self.hub.add_reader(fd, setattr, self, "has_message", True)
        self.loop = self.hub.create_loop()
        self.has_message = self.has_started = self.has_failed = False

    def run_until_message(self) -> None:
        """Runs timers and handlers until the parent has sent something."""
        self.has_message = False
        while not self.has_message:
            with self.guarded():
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
        # Steps end their worker by a signal to their own process.
        signal.signal(signal.SIGTERM, lambda *_: setattr(state, "should_stop", 0))
        self.blueprint.start(worker)
        self.has_started = True
        worker.register_with_event_loop(self.hub)

    def on_connected(self) -> None:
        if self.has_started and self.blueprint.state == bootsteps.RUN:
            self.loop.close()  # only a new loop propagates the errors of the connection
            self.consumer_steps.start()

    def on_disconnected(self) -> None:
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
            # A step that only has `stop` gets to clean up, too.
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
            return self.worker.steps_info()
        except Exception as error:
            worker_logger.exception("Control command error: %r", error)

    def on_gossip(self, change: str, member: dict[str, Any]) -> None:
        self.worker.consumer.gossip.notify(change, member)

    @contextmanager
    def guarded(self) -> Iterator[None]:
        """Handles what the app raises as Celery's worker does (`celery/worker/worker.py`, `start`)."""
        try:
            yield
        except SystemExit as error:
            state.should_stop = state.should_terminate = None
            request_exit(error.code, cold=isinstance(error, WorkerTerminate))
        except Exception as error:
            if self.consumer_steps.is_connection_error(error):
                self.consumer_steps.reconnect(error)
            elif not self.has_failed:  # a reader that fails does so in every turn of the loop
                self.has_failed = True
                worker_logger.critical("Unrecoverable error: %r", error, exc_info=True)
                request_exit(1, cold=False)


def request_exit(code: Any, cold: bool) -> None:
    with suppress(OSError, RuntimeError):  # the parent has ended already
        parent.call("exit", code=code, cold=cold)


def overrides(step: Any, method: str) -> bool:
    return getattr(type(step), method, None) not in (None, getattr(bootsteps.StartStopStep, method))


def renew_poller(hub: Any) -> None:
    """Replaces the poller from the zygote, which all forked processes share."""
    hub._close_poller()
    for fd in {*hub.readers, *hub.writers}:
        reads, writes = fd in hub.readers, fd in hub.writers
        hub.poller.register(fd, (hub.READ | hub.ERR if reads else 0) | (hub.WRITE if writes else 0))
