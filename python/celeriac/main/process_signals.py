"""The signals of the main process. The messenger decides what each one means (`crates/celeriac/src/cli/signals.rs`)."""

from __future__ import annotations

import faulthandler
import os
import signal
import sys
from contextlib import suppress
from functools import partial
from typing import Any

from celery import platforms, signals
from celery.utils.log import in_sighandler
from celery.worker import state

from .. import messenger, process
from ..messenger import calls
from ..system import stacks

#: The handlers that were installed before the worker's, by the names of their signals.
_previous: dict[str, Any] = {}
#: The signals that have come before the messenger takes calls.
_early: list[str] = []
#: The functions of `celery.apps.worker` that install the handlers of a shutdown, as that module defines them.
_installers: dict[str, Any] = {}


def note_installers(module: Any) -> None:
    for kind in ("term", "term_hard", "int"):
        name = f"install_worker_{kind}_handler"
        _installers[name] = getattr(module, name, None)


def install(worker: Any) -> None:
    """Does nothing outside of the main thread, as in Celery."""
    # On a terminal, closing the window must end the worker, and not restart it in the background.
    names = ("SIGTERM", "SIGINT", "SIGQUIT", "SIGUSR1") + (() if worker._isatty else ("SIGHUP",))
    for name in names:
        _previous[name] = platforms.signals[name]
        platforms.signals[name] = partial(handle, worker, os.getpid(), name)
    with suppress(AttributeError, OSError, RuntimeError, ValueError):  # there is no standard error
        stacks.print_at(signal.SIGUSR1, chain=True)
    module = sys.modules["celery.apps.worker"]
    # An app replaces one of these to make `TERM` a cold shutdown, for example.
    for name, original in _installers.items():
        if (installer := getattr(module, name, None)) is not original and installer:
            installer(worker)
    module.install_rdb_handler()


def replaced() -> list[str]:
    """The signals that the app has given a handler of its own."""
    return [name for name in _previous if getattr(platforms.signals[name], "func", None) is not handle]


def restore() -> None:
    """Restores the earlier handlers, except for `TERM`: a further one must not interrupt the app's exit handlers."""
    faulthandler.unregister(signal.SIGUSR1)
    _previous.pop("SIGTERM", None)
    for name, handler in _previous.items():
        platforms.signals[name] = signal.SIG_DFL if handler is None else handler
    _previous.clear()
    _early.clear()


def handle(worker: Any, main_pid: int, name: str, *_: Any) -> None:
    if os.getpid() == main_pid:
        if name == "SIGUSR1":
            stacks.print_other_threads()
        calls.outside_of_calls(partial(forward, worker, name))
    elif process.is_new() and os.getppid() == main_pid:  # a fresh child that has no handlers of its own yet
        return
    elif name == "SIGINT":  # in a process that a task has forked
        raise KeyboardInterrupt
    else:
        signal.signal(getattr(signal, name), signal.SIG_DFL)
        os.kill(os.getpid(), getattr(signal, name))


def forward_early(worker: Any) -> None:
    while _early:
        forward(worker, _early.pop(0))


def forward(worker: Any, name: str) -> None:
    """Asks the messenger what a signal means. Receivers run in the handler, as in Celery, so `solo` tasks see that."""
    if not messenger.is_connected():
        _early.append(name)
        return
    try:
        effect = messenger.call("signal", name=name)
    except (calls.CallError, OSError, RuntimeError):  # the worker has ended, or a Rust program has the signals
        return
    if effect.get("exit_now"):
        os._exit(1)
    if "how" in effect:  # a "Warm" or "Cold" shutdown begins
        setattr(state, "should_terminate" if effect["how"] == "Cold" else "should_stop", effect["exitcode"])
        worker.is_shutting_down = True
        with in_sighandler():
            signals.worker_shutting_down.send(sender=worker.hostname, sig=name, **effect)
