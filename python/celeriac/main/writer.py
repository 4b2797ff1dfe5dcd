"""Repeats the results and messages that a server refused at a task's end, for `crates/python/src/host/writer.rs`.

The writer lives only while writes wait. It is a process or a thread, so a silent server blocks nothing else.
A fork copies the locks that other threads hold, so it is a thread only where the tasks run in threads too.
"""

from __future__ import annotations

import time
from contextlib import closing, nullcontext, suppress
from traceback import format_exc
from typing import Any, NoReturn

from amqp.exceptions import MessageNacked
from celery import states
from kombu.utils.compat import detect_environment

from .. import answers, guards, process, wire
from ..compat.brokers import described
from ..guards import ending, publishing, reachability
from ..guards.backend import may_wait
from ..guards.ending import Ending
from ..messenger import writes
from ..messenger.writes import Write
from ..system import green
from . import probes

#: If a working server drops the connection at the same write so often in a row, that write fails for good.
MAX_DROPS = 5
#: The seconds between these attempts.
PAUSE = 0.5


def is_thread(worker: Any) -> bool:
    """Whether the writer is a thread. The patches of gevent or eventlet rule that out: threads become greenlets."""
    return worker.runner.name in ("threads", "asyncio") and detect_environment() == "default"


class Writer:
    def __init__(self, worker: Any, fd: int, parent: int) -> None:
        self.app, self.pool, self.fd, self.parent = worker.app, worker.runner.name, fd, parent

    def __call__(self) -> None:
        """Serves in a new process."""
        process.die_with(self.parent)
        green.leave_greenlets(self.pool)  # the main process's greenlets survive a fork
        for fixup in filter(None, self.app._fixups):  # Django's connections belong to the main process
            if hasattr(fixup, "worker_fixup"):
                fixup.worker_fixup.on_worker_process_init()
        guards.install(self.app, None)  # without a socket to the messenger
        self.serve()

    def serve(self) -> None:
        with closing(wire.Stream(self.fd)) as stream, suppress(BrokenPipeError):  # a shutdown gives writes up
            while request := stream.receive():
                stream.send(self.answer(Write(*request[0])))

    def answer(self, write: Write) -> tuple[Any, ...]:
        """Repeats a write. Gives ("left", error, is the server full, writes that still wait), or "failed" for good."""
        try:
            for drops_left in reversed(range(MAX_DROPS)):
                end = self.attempt(write)
                # If only a write of the same kind still waits, this write has failed itself, and not one that follows.
                is_same = [left.kind for left in end.writes] == [write.kind]
                if not (is_same and end.error and self.is_unexplained(write, end.error)):
                    break
                if not drops_left:
                    raise end.error
                time.sleep(PAUSE)
            is_full = isinstance(end.error, MessageNacked) or bool(end.error and reachability.is_full(end.error))
            return "left", answers.cut(repr(end.error)), is_full, [tuple(left) for left in end.writes]
        except Exception as failure:
            return "failed", answers.cut(repr(failure)), answers.cut(format_exc())

    def attempt(self, write: Write) -> Ending:
        """Makes the write under the guards (`guards/`), which add what fails for now to the returned `end.writes`."""
        end = Ending(self.app, "", None)  # without a task's name and id
        end.is_writing = end.is_repeated = True  # a failed write is held, and may have arrived in part before
        token = ending.CURRENT.set(end)
        try:
            if write.kind == writes.MESSAGE:
                self.send(write.load(self.app))
            elif write.kind == writes.UNSENT:  # a message that a shutdown gives up
                self.fail(write.load(self.app), ConnectionError("the worker has ended without reaching its broker"))
            elif write.kind in (writes.STATE, writes.FAILURE):
                self.call_store(end, *write.load(self.app))
            elif write.kind == writes.DEFERRED:
                self.restore(end, write)
            elif error := probes.broker_fault(self.app, writes=True):  # a probe, which only tests the broker
                end.add(write, error)
        finally:
            ending.CURRENT.reset(token)
        return end

    def send(self, arguments: tuple[Any, ...]) -> None:
        try:
            with self.app.producer_or_acquire() as producer:
                producer._publish(*arguments)
        except Exception as error:
            self.fail(arguments, error)

    def fail(self, arguments: tuple[Any, ...], error: Exception) -> NoReturn:
        """Raises the error of a message that is never sent, and stores it for the task of that message."""
        headers = arguments[publishing.HEADERS]
        if "task" in headers and not (headers.get("retries") or headers.get("ignore_result")):
            with suppress(Exception):  # its caller waits for it, or for the chord whose body it is
                self.app.backend.store_result(headers["id"], error, states.FAILURE)
        raise error

    def call_store(self, end: Ending, name: str, is_own: bool, request: Any, method: str, arguments: Any) -> None:
        """Repeats a call of the result backend for the task `name`. `is_own` says that the task has its own backend."""
        end.name, task = name, self.app.tasks.get(name)
        backend = self.backend = task.backend if task and is_own else self.app.backend
        guards.guard_store(backend)
        reachability.drop_closed_connections()
        with ending.as_current(task, request) if task and request else nullcontext():
            getattr(backend, method)(**arguments)

    def restore(self, end: Ending, write: Write) -> None:
        """Stores the encoded result of a child that has died before Redis confirmed it, unless an outcome is stored."""
        backend = self.app.backend
        try:
            task_id = backend.decode(write.data)["task_id"]
            if backend.get_state(task_id) not in states.READY_STATES:
                backend.set(backend.get_key_for_task(task_id), write.data)
        except Exception as error:
            if not may_wait(end, backend, error):  # whether the write may be repeated later
                raise
            end.add(write, error)

    def is_unexplained(self, write: Write, error: Exception) -> bool:
        """Whether a working server drops this write's connection, as MySQL and RabbitMQ do at their limits."""
        if reachability.is_refused_for_now(error) or reachability.is_from_replica(error):
            return False
        if write.kind == writes.MESSAGE:
            may_disconnect = described(self.app.pool.connection).disconnects_at_limits
            return may_disconnect and isinstance(error, ConnectionError) and not probes.broker_fault(self.app)
        return write.kind in (writes.STATE, writes.FAILURE) and probes.can_read(self.backend)
