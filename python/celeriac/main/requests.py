"""Handles the requests of the messenger (the Rust process) in the main process, one at a time. `on_x` handles `x`."""

from __future__ import annotations

import logging
import os
from contextlib import ExitStack
from functools import partial
from threading import Thread
from typing import Any, NamedTuple

from billiard.context import ForkProcess
from celery import signals
from celery.utils.collections import AttributeDict
from celery.utils.log import worker_logger
from celery.worker.control import Panel

from .. import logs, lost, messenger, process, statedb, wire
from ..beat.embedded import Beat
from ..compat import policy
from ..compat.limit_options import has_store
from ..guards.reachability import is_overloaded
from ..messenger import calls
from ..messenger.carried import pack, unpack
from ..messenger.link import Link
from ..messenger.program import name_program
from ..plain import plain
from ..report.credentials import ask_provider
from ..report.worker import listened
from ..steps.phases import Phases
from ..system.processes import Processes
from . import process_signals, revokes, serializer, state, verdict, writer
from .probes import broker_fault

#: The requests that have no sequence number and get no answer.
NOTIFICATIONS = ("log", "signal", "quiet", "task")


class Exit(NamedTuple):
    code: int
    restart: bool = False


class Requests:
    def __init__(self, worker: Any, link: Link) -> None:
        self.worker = worker
        self.link = link
        self.phases = Phases(worker)  # runs the app's bootsteps
        self.revokes = revokes.Revokes(worker.app)
        self.processes = Processes(worker.hub)
        #: Undoes the changes to the process when the worker ends.
        self.hooks = ExitStack()
        self.is_relaying = False  # a log record of the messenger is being handled
        self.is_running_builtin = False  # one of Celery's own control commands runs

    def handle_next(self) -> Exit | None:
        message = self.link.receive()
        if message is None:
            worker_logger.critical("Unrecoverable error: the celeriac process has ended")
            return Exit(1)
        (kind, *arguments), fds = message
        if kind == "exit":
            return Exit(*arguments)
        if kind == "fork":
            self.fork(arguments[0], fds)
        elif kind in NOTIFICATIONS:
            with self.phases.guarded():  # handles what the app raises, as Celery's worker does
                getattr(self, "on_" + kind)(*arguments)
        else:
            self.answer(kind, *arguments, *fds)
        return None

    def answer(self, kind: str, seq: int, *arguments: Any) -> None:
        answer: tuple[bool, Any] = False, "the app has ended the worker"
        with self.phases.guarded():
            try:
                answer = True, getattr(self, "on_" + kind)(*arguments)
            except Exception as error:
                answer = False, repr(error)
            state.send_stamps()  # passes on what the app has added to Celery's `revoked_stamps`
        self.link.send(("answer", seq, *answer))

    def fork(self, index: int, fds: list[int]) -> None:
        """Starts a child; a pool that runs tasks in this process takes the child's socket instead."""
        outcome: int | str = "the app has ended the worker"
        with self.phases.guarded():
            try:
                outcome = self.worker.runner.add_child(index, fds)
            except OSError as error:
                outcome = str(error)
        self.link.send(("forked", index, outcome))
        if isinstance(outcome, int) and outcome != os.getpid():
            self.processes.watch(outcome, lambda pid, status: self.link.send(("exited", pid, status)))

    def on_ping(self) -> None:
        """Does nothing. Its answer shows the messenger that all earlier requests are done."""

    def on_steps(self, phase: str, arguments: dict[str, Any]) -> Any:
        if phase == "start":
            self.start()
        answer = self.phases.enter(phase, arguments)
        if phase in ("start", "ready"):
            messenger.call("app_handles", names=process_signals.replaced())  # signals that the app handles itself
        return plain(answer)

    def start(self) -> None:
        """Starts all that calls the messenger, which takes calls from now on."""
        calls.connect(self.link.calls)
        # These filters are added only now, because the report would count them as the app's own logging setup.
        for name in ("celery.worker.control", "celery.worker.strategy"):
            logging.getLogger(name).addFilter(self.is_news)
            self.hooks.callback(logging.getLogger(name).removeFilter, self.is_news)
        state.attach(self.worker.app)  # the messenger takes over the clock, and what the app has revoked
        self.worker.consumer.attach()  # subscribes to changes of the cluster if the app uses `gossip`
        self.follow_receivers()
        process_signals.forward_early(self.worker)  # passes on the signals that came before the messenger took calls
        if self.worker.purge and has_store(app := self.worker.app):  # `--purge` covers the limit store too
            from ..client.monitor import purge_limited

            name_program(self.link.options)  # tells `purge_limited` which `celeriac` to run
            if not purge_limited(app, app.amqp.queues.consume_from):
                worker_logger.error("purge: The tasks that wait for their limits are not purged")
        if self.worker.options.get("beat"):
            self.worker.beat = Beat(self.worker, self.processes)
            self.worker.beat.start()

    def follow_receivers(self) -> None:
        """Tells the messenger of receivers that the app connects from now on."""

        def connect(original: Any, *args: Any, **kwargs: Any) -> Any:
            receiver = original(*args, **kwargs)
            if messenger.is_connected():
                messenger.call("signals", names=listened(self.worker))
            return receiver

        for signal in (signals.heartbeat_sent, signals.task_received, signals.task_rejected):
            self.hooks.callback(setattr, signal, "_connect_signal", signal._connect_signal)
            signal._connect_signal = partial(connect, signal._connect_signal)
        messenger.call("signals", names=listened(self.worker))

    def on_quiet(self) -> None:
        """The worker begins to shut down."""
        self.worker.runner.quiet()  # the runner is the pool
        if self.worker.beat:
            self.worker.beat.stop()

    def on_signal(self, name: str, arguments: dict[str, Any]) -> None:
        """Sends one of Celery's signals. Its dispatcher logs the exceptions of receivers."""
        try:
            sender, arguments = lost.signalled(self.worker, name, arguments)
        except Exception as error:  # the task fails for the same reason
            worker_logger.debug("No %s for a message that cannot be decoded: %r", name, error)
            return
        getattr(signals, name).send(sender=sender, **arguments)
        state.send_stamps()

    def on_task(self, *task: Any) -> None:
        self.worker.runner.receive(*task)  # a task for one of Celery's own pool classes

    def on_pool(self, method: str, arguments: dict[str, Any]) -> None:
        getattr(self.worker.runner, "on_" + method)(**unpack(arguments))

    def on_lost(self, *arguments: Any) -> Any:
        """Stores the outcome of a task that no child has finished, and returns what the messenger still has to do."""
        try:
            return lost.settle(self.worker, *arguments)
        except Exception as error:
            worker_logger.critical("Cannot settle a task: %r", error, exc_info=True)
            raise

    def on_verdict(self, reason: str, name: str, task_id: str, *call: Any) -> Any:
        return verdict.carry_out(self.worker, name, task_id, call, reason)

    def on_confirm(self, name: str, task_id: str) -> bool:
        return verdict.has_succeeded(self.worker.app.tasks[name].backend, task_id)

    def on_mark(self, ids: list[str], is_late: bool) -> list[str]:
        """Stores these tasks as revoked, and returns the ids left. `is_late` ids have waited out an outage."""
        return self.revokes.store(list(ids), is_late)

    def on_ended(self, name: str, task_id: str) -> bool:
        return verdict.has_ended(self.worker.app.tasks[name].backend, task_id)

    def on_control(self, name: str, arguments: dict[str, Any]) -> Any:
        worker = self.worker
        panel = AttributeDict(app=worker.app, hostname=worker.hostname, consumer=worker.consumer, tset=set)
        try:
            self.is_running_builtin = Panel.data[name].__module__.startswith("celery.")
            is_foreign = arguments.pop(serializer.FOREIGN, False)  # the reply goes through `serializer.py`
            reply = Panel.data[name](panel, **unpack(arguments))
            return plain(pack(reply, worker.app.conf.task_serializer if is_foreign else None))
        except Exception as error:
            worker_logger.error("Control command error: %r", error, exc_info=True)
            raise
        finally:
            self.is_running_builtin = False

    def on_credentials(self, provider: str) -> Any:
        return plain(ask_provider(provider))

    def on_serializer(self, fd: int) -> None:
        self.serve(serializer.Serializer, fd)  # translates between JSON and the app's serializers

    def on_writer(self, fd: int) -> None:
        """Starts the *writer*, which repeats the results and messages that a server refused at the end of a task."""
        if writer.is_thread(self.worker):
            Thread(target=writer.Writer(self.worker, fd, os.getpid()).serve, name="Writer", daemon=True).start()
        else:
            self.serve(writer.Writer, fd)

    def serve(self, cls: Any, fd: int) -> None:
        """Forks a process that serves the socket `fd` until it is closed."""
        try:
            target = cls(self.worker, fd, os.getpid())
            pid = process.forked(ForkProcess(target=target, name=cls.__name__), self.processes.let_go)
        finally:
            wire.close(fd)
        self.processes.watch(pid, lambda pid, status: None)

    def on_connect(self) -> None:
        """Checks that the app's libraries reach the broker, as Celery's worker does before it takes a task."""
        conf = self.worker.app.conf
        # Without `celeriac_hold_results`, a separate `broker_write_url` is not checked.
        is_needed = policy.of(self.worker.app).holds_results or conf.broker_write_url == conf.broker_read_url
        # "Too many connections" is no fault here: the server is reachable, and Celery's worker would start too.
        if is_needed and (error := broker_fault(self.worker.app)) and not is_overloaded(error):
            raise error

    def on_revoked(self, path: str, ids: list[str]) -> None:
        """Replaces the revoked ids in the file of `--statedb`."""
        statedb.keep(path, ids)

    def on_log(self, level: int, logger: str, text: str, data: dict[str, Any], created: float) -> None:
        target = logging.getLogger(logger)
        if not target.isEnabledFor(level):
            return
        self.is_relaying = True
        try:
            target.handle(logs.record(target, level, text, data, created, os.getpid()))
        finally:
            self.is_relaying = False

    def is_news(self, record: logging.LogRecord) -> bool:
        """A log filter. It drops the lines of Celery's commands and default strategy, which the messenger logs."""
        is_repeated = self.is_running_builtin or record.funcName == "task_message_handler"
        return self.is_relaying or record.levelno > logging.INFO or not is_repeated
