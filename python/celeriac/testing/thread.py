"""Runs celeriac's worker in a thread of a test, in place of that of `celery/contrib/testing/worker.py`."""

from __future__ import annotations

import _socket
import gc
import os
import signal
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from threading import Thread
from typing import Any
from unittest.mock import patch

from celery import concurrency as pools
from celery._state import _set_task_join_will_block
from celery.app import trace
from celery.contrib.testing import worker as celerys
from celery.utils.nodenames import anon_nodename
from kombu.asynchronous import hub
from kombu.serialization import prepare_accept_content

from ..compat import installed, private_names
from ..messenger import sockets
from ..pools import ALIASES
from . import memory
from .worker import EmbeddedWorker

#: The workers that run, the newest last.
WORKERS: list[Any] = []


def in_place_of_celerys() -> Any:
    """Patches the helper that Celery's `start_worker` calls, since tests import `start_worker` itself by name."""
    installed.require(private_names.TESTING)
    return patch.object(celerys, "_start_worker_thread", running)


@contextmanager
def running(
    app: Any,
    WorkController: Any = celerys.TestWorkController,
    perform_ping_check: bool = True,
    shutdown_timeout: float = 10.0,
    **options: Any,
) -> Iterator[Any]:
    celerys.setup_app_for_worker(app, options["loglevel"], options["logfile"])
    # Without a broker, the worker would try to connect for minutes.
    with app.connection(hostname=os.environ.get("TEST_BROKER")) as connection:
        connection.default_channel  # noqa: B018
    pools.ALIASES.update(ALIASES)
    cls = type(WorkController.__name__, (WorkController, EmbeddedWorker), {})
    defaults = dict.fromkeys(("without_heartbeat", "without_mingle", "without_gossip"), True)
    hostname = anon_nodename(prefix=f"gen{len(WORKERS)}-" if WORKERS else "gen")
    with ExitStack() as stack:
        sockets.ALL.append(sockets.Sockets())  # each worker has its own sockets to its messenger
        stack.callback(sockets.ALL.remove, sockets.ALL[-1])
        worker = cls(app=app, **{**defaults, "hostname": hostname, **options})
        stack.enter_context(tracing(worker))
        thread = Thread(target=worker.start, name="celeriac", daemon=True)
        thread.start()
        stack.callback(stop, worker, thread, shutdown_timeout)
        while not worker.is_ready.wait(0.05):
            if not thread.is_alive():
                raise RuntimeError(f"celeriac's worker did not start: {worker.failure or 'see its log and stderr'}")
        _set_task_join_will_block(False)  # a starting pool may have forbidden `result.get()` in this process
        yield worker


@contextmanager
def tracing(worker: Any) -> Iterator[None]:
    """Lets several workers share a process, although Celery's tracer knows only one app and one node name."""
    if not WORKERS:
        _shared.enter_context(patch.object(trace, "fast_trace_task", by_hostname(trace.fast_trace_task)))
        _shared.enter_context(patch.object(trace, "_localized", []))
        # A suite may forbid `socket.socket`, which Celery's worker does not need for a broker in memory.
        for module in filter(None, (hub, sys.modules.get("celeriac.resumable.workers"))):
            _shared.enter_context(patch.object(module, "socket", _socket, create=True))
        for undo in (memory.forget_tasks, gc.unfreeze):  # so no message reaches a later test; prefork freezes `gc`
            _shared.callback(undo)
    WORKERS.append(worker)
    trace._localized[:] = tracer_state(worker)
    try:
        yield
    finally:
        WORKERS.remove(worker)
        if WORKERS:
            trace._localized[:] = tracer_state(WORKERS[-1])
        else:
            _shared.close()


#: What is undone after the last worker.
_shared = ExitStack()


def tracer_state(worker: Any) -> tuple[Any, Any, str]:
    return worker.app.tasks, prepare_accept_content(worker.app.conf.accept_content), worker.hostname


def by_hostname(original: Any) -> Any:
    """Wraps `fast_trace_task`, so that it uses the tasks and the name of the worker that has received the request."""
    def fast_trace_task(name: str, task_id: str, request: Any, *body: Any, **options: Any) -> Any:
        for worker in reversed(WORKERS):
            if worker.hostname == request.get("hostname"):
                options.setdefault("_loc", tracer_state(worker))
        return original(name, task_id, request, *body, **options)

    return fast_trace_task


def stop(worker: Any, thread: Thread, timeout: float) -> None:
    if worker.is_ready.is_set():
        with suppress(OSError, RuntimeError):  # it has ended
            worker.terminate()
        thread.join(timeout)
    if thread.is_alive() and (link := worker.sockets.link):
        os.kill(link.options["messenger"], signal.SIGKILL)  # the messenger's process id
    if thread.is_alive() and worker.is_ready.is_set():
        raise RuntimeError(f"The worker has not stopped within {timeout} s. Raise `shutdown_timeout` for long tasks.")
