"""Runs the app's consumer steps while the worker is connected (`celery/worker/consumer/consumer.py`, `start`).

They stop when the messenger loses its connection or they lose theirs, and start again when both are back.
"""

from __future__ import annotations

from traceback import walk_tb
from typing import Any

from celery import bootsteps
from celery.utils.log import get_logger

from .. import messenger
from . import proxies
from .connection import StepConnection

#: Seconds between two attempts to connect.
RETRY_INTERVAL = 2.0
BROKER_MODULES = ("amqp.", "redis.", "kombu.transport.")


class ConsumerSteps:
    """The steps run while `connection` is set. `retry` is set while they wait for the next attempt to connect."""

    def __init__(self, consumer: Any) -> None:
        self.consumer = consumer
        self.blueprint = consumer.blueprint
        self.connection: StepConnection | None = None
        self.retry: Any = None
        self.should_run = False
        self.start_error: OSError | None = None

    def start(self) -> None:
        consumer, hub = self.consumer, self.consumer.hub
        self.set_should_run(True)
        if self.connection or not consumer.steps:
            return
        consumer.connection_errors = hub.propagate_errors = consumer.conninfo.connection_errors
        consumer.channel_errors = consumer.conninfo.channel_errors
        self.connection = StepConnection(consumer)
        consumer.restart_count += 1
        # Each connection starts with the initial prefetch count, as in Celery. `None` resets the messenger's.
        consumer.qos = proxies.QoS(consumer.initial_prefetch_count)
        messenger.call("prefetch", count=None)
        try:
            self.blueprint.start(consumer)
            self.blueprint.send_all(consumer, "register_with_event_loop", args=(hub,))
        except OSError as error:
            if not is_outage(error):
                self.start_error = error
            raise

    def is_connection_error(self, error: Exception) -> bool:
        """Whether the steps' connection has failed. A step's own `OSError` at its start does not count."""
        consumer = self.consumer
        retried = consumer.channel_errors if consumer.app.conf.broker_channel_error_retry else ()
        return error is not self.start_error and isinstance(error, consumer.connection_errors + retried)

    def reconnect(self, error: Exception) -> None:
        """Stops the steps after an error of their own connection, and starts them again later."""
        if not self.should_run:
            if self.connection:
                self.connection.detach()  # takes it out of the event loop
            return
        text = "consumer: The bootsteps have no connection to the broker: %r. Trying again in %.2f seconds..."
        # If the connection was open, a step may have raised the error, so the log shows its traceback.
        logger = get_logger("celery.worker.consumer.consumer")
        logger.warning(text, error, RETRY_INTERVAL, exc_info=error if self.connection else None)
        self.disconnect(should_run=True)
        self.retry = self.consumer.hub.call_later(RETRY_INTERVAL, self.start_soon)

    def start_soon(self) -> None:
        """Starts the steps outside of the timer, which would only log their errors."""
        self.retry = self.consumer.hub.call_soon(self.start_again)
        self.consumer.hub.call_later(0.01, lambda: None)  # or the loop would sleep until its next timer

    def start_again(self) -> None:
        self.retry = None  # or `start` would cancel the running promise, which then swallows exceptions
        self.start()

    def disconnect(self, should_run: bool = False) -> None:
        self.set_should_run(should_run)
        connection, self.connection = self.connection, None
        if connection:
            connection.abandon()  # releases it without waiting for the broker
            self.blueprint.restart(self.consumer)  # despite its name, this only stops the steps

    def stop(self) -> None:
        """The worker shuts down. The connection stays open for the steps' `shutdown`."""
        self.set_should_run(False)
        if self.connection:
            self.blueprint.stop(self.consumer)
        self.blueprint.state = bootsteps.TERMINATE

    def shutdown(self) -> None:
        self.blueprint.send_all(self.consumer, "shutdown", propagate=False)
        if self.connection:
            self.connection.close()
        self.connection = self.consumer.connection = None

    def set_should_run(self, should_run: bool) -> None:
        """Notes whether the steps should run, and cancels the next attempt to connect."""
        self.should_run = should_run
        if self.retry is not None:
            self.retry.cancel()
            self.retry = None


def is_outage(error: OSError) -> bool:
    """Whether the error comes from the broker. kombu counts any `OSError` as such, even that of a missing file."""
    modules = (frame.f_globals.get("__name__", "") for frame, _ in walk_tb(error.__traceback__))
    return isinstance(error, ConnectionError) or any(module.startswith(BROKER_MODULES) for module in modules)
