"""Notes what a program can see of its process. It is installed as `sitecustomize`, and the app calls `watch`."""

from __future__ import annotations

import os
import platform
import re
import signal
import sys
import threading
import traceback
from pathlib import Path
from typing import Any

#: The one frame of celeriac within the tracer.
GREEN_FRAME = "celeriac.pools.green.job", "tracked"
SENDERS: dict[str, Any] = {}


def note(moment: str, facts: dict[str, Any]) -> None:
    """A list has a line for each item, so that the items are compared one by one."""
    lists = {name: value if isinstance(value, list) else [value] for name, value in facts.items()}
    lines = [f"{moment}: {name}: {item}\n" for name, items in lists.items() for item in items]
    with open("seen.notes", "ab", buffering=0) as file:
        file.write(re.sub(r"bin/python[\d.]*", "bin/python", "".join(lines)).replace(os.getcwd(), "FOLDER").encode())


def look(moment: str) -> None:
    main = vars(sys.modules["__main__"])
    command, _, title = Path("/proc/self/cmdline").read_text().rstrip("\0").partition("\0[")
    frames = [(frame.f_globals["__name__"], frame.f_code.co_name) for frame, _ in traceback.walk_stack(sys._getframe())]
    inner = next((at + 1 for at, (_, name) in enumerate(frames) if name in ("fast_trace_task", "find_app")), 0)
    facts = {
        "__main__": [f"{name}={main.get(name)}" for name in ("__file__", "__spec__", "__package__", "__cached__")],
        "loader": type(main["__loader__"]).__name__,
        "script": (os.path.basename(sys.argv[0]), *sys.argv[1:]),
        "script's folder": os.path.dirname(sys.argv[0]),
        "command": (command.split("\0"), getattr(sys, "orig_argv", None), sys._xoptions),
        "name": Path("/proc/self/comm").read_text().strip(),
        "title": [title] if title else [],
        "interpreter": (sys.executable, sys.flags, sys.getrecursionlimit(), sys.getswitchinterval()),
        "path": sys.path,
        "variable": list(os.environ),
        "PYTHONPATH": os.environ["PYTHONPATH"],
        "inherited": [fd for fd in os.listdir("/proc/self/fd") if is_inheritable(int(fd))],
        "module": [name for name in list(sys.modules) if re.match(r"(celery|kombu|billiard)\b", name)],
        "frames": tuple(frame for frame in frames[:inner] if frame != GREEN_FRAME),
        "outer frame": frames[inner:],
        "blocked": list(signal.pthread_sigmask(signal.SIG_BLOCK, [])),
        "handler": [f"{number.name} {disposition(number)}" for number in signal.Signals],
        # A greenlet becomes a dummy when it logs.
        "thread": [thread.name for thread in threading.enumerate() if not thread.name.startswith("Dummy")],
        "in main thread": threading.get_native_id() == os.getpid(),
        "native threads": len(os.listdir("/proc/self/task")),
        "streams": tuple(type(stream).__name__ for stream in (sys.stdin, sys.stdout, sys.stderr)),
    }
    if billiard := sys.modules.get("billiard"):
        facts["process"] = billiard.current_process().name, billiard.current_process().daemon
    note(moment, facts)


def is_inheritable(fd: int) -> bool:
    try:
        return os.get_inheritable(fd)
    except OSError:  # that of the listing
        return False


def disposition(number: int) -> str:
    return str(getattr(signal.getsignal(number), "name", "caught"))


def note_sender(signal: Any, sender: Any, **arguments: Any) -> None:
    cls = sender.__class__
    is_same = SENDERS.setdefault(cls.__name__, sender) == sender
    note(signal.name, {"sender": (cls.__module__, cls.__name__, is_same), "argument": list(arguments)})


def watch() -> None:
    look("import")
    from celery import signals

    for name, one in vars(signals).items():
        # A receiver of `setup_logging` would replace Celery's logging.
        if isinstance(one, signals.Signal) and name != "setup_logging":
            one.connect(note_sender)
    platform.platform()  # the banner would fork for it later
    os.register_at_fork(
        before=lambda: look("before fork"),
        after_in_parent=lambda: look("after fork"),
        after_in_child=lambda: look("forked"),
    )


sys.modules["flower"] = None  # a plugin, which loads more of Celery
look("start")
