"""New processes: forked as billiard does it, or with an interpreter of their own."""

import gc
import importlib
import os
import pkgutil
import signal
import sys
import traceback
from _thread import get_ident
from contextlib import suppress

from . import wire
from .system import stacks
from .messenger import link

#: The threads that are in `forked`.
_forking = set()


def become(uid, gid, umask):
    """As Celery does before its worker is made."""
    from celery import platforms

    if umask is not None:
        os.umask(int(umask, 8 if umask.startswith("0") else 10) if isinstance(umask, str) else umask)
    uid, gid = uid and platforms.parse_uid(uid), gid and platforms.parse_gid(gid)
    # Started again, this is that user already, who may not do it once more.
    if (uid or os.getuid(), gid or os.getgid()) != (os.getuid(), os.getgid()):
        # What Celery's command has imported by now: the new user may not be allowed to read the interpreter's library.
        hasattr(importlib.import_module("celery.bin.celery"), "celery")  # it may be lazy
        platforms.maybe_drop_privileges(uid=uid, gid=gid)


def leave_to_main_process():
    """Ignores what a terminal or a service manager sends to all processes. `SIG_IGN` would be inherited by programs."""
    for signum in (signal.SIGINT, signal.SIGTERM, signal.SIGQUIT, signal.SIGHUP):
        signal.signal(signum, lambda *_: None)


def leave_terminal():
    """Lets go of where the command was typed: whoever waits there for its end would wait for ours."""
    for stream in (sys.stdout, sys.stderr):
        stream.flush()
    nothing = os.open(os.devnull, os.O_RDWR)
    for fd in range(3):
        os.dup2(nothing, fd)
    os.close(nothing)


def identity():
    """What the messenger is to become, too."""
    umask = os.umask(0)
    os.umask(umask)
    return {"uid": os.getuid(), "gid": os.getgid(), "groups": os.getgroups(), "umask": umask}


def die_with(parent):
    """Lets the kernel end this process with the one it was forked from."""
    from celery import platforms

    platforms.set_pdeathsig("SIGKILL")
    if wire.getppid() != parent:
        os._exit(0)


def forked(process, close):
    """Forks a billiard process, which runs its target and ends; `close` lets go of what is not its own."""
    for stream in (sys.stdout, sys.stderr):
        stream.flush()
    _forking.add(get_ident())
    pid, collects = None, gc.isenabled()
    # The new process must not collect this one's garbage. A finalizer there would use this one's connections, and under
    # gevent would resume its greenlets.
    gc.disable()
    try:
        pid = wire.fork()
    finally:
        if pid == 0:
            gc.freeze()
        else:
            _forking.discard(get_ident())
        if collects:
            gc.enable()
    if pid:
        return pid
    code = 1
    try:
        leave_to_main_process()
        _forking.clear()
        close()
        code = process._bootstrap()
    except BaseException:
        traceback.print_exc()
    finally:
        os._exit(code)


def is_new() -> bool:
    """Whether a process of `forked` still has the handlers of the main process.

    Signals cannot be blocked for that time: a thread that a fork hook starts would keep the mask.
    """
    return get_ident() in _forking


def show_stacks_when_asked():
    """Whatever is forked from here does so, too."""
    if sys.__stderr__ is not None and not sys.__stderr__.closed:
        with suppress(ValueError):  # outside of the main thread
            signal.signal(signal.SIGTRAP, stacks.print_other_threads)
        stacks.print_at(signal.SIGTRAP, chain=callable(signal.getsignal(signal.SIGTRAP)))


def pool_process(cls, target, index, number=None):
    """A process of the pool, with the name and the index that Celery gives it."""
    process = cls(target=target)
    process.name = f"SpawnPoolWorker-{number}" if number else process.name.replace("Process", "PoolWorker")
    process.daemon = True
    process.index = index
    return process


def spawned(fds):
    """Starts an interpreter that imports the app anew; it inherits `fds`."""
    from billiard.util import _args_from_interpreter_flags

    bootstrap = pkgutil.get_data(__package__, "bootstrap.py").decode()
    package = link.package_descriptor()
    handed = fds if package is None else [package, *fds]
    for fd in handed:
        os.set_inheritable(fd, True)
    try:
        command = [sys.executable, *_args_from_interpreter_flags(), "-c", bootstrap, link.package_path(), *map(str, fds)]
        return os.posix_spawn(sys.executable, command, {**os.environ, "FORKED_BY_MULTIPROCESSING": "1"})
    finally:
        for fd in handed:
            os.set_inheritable(fd, False)
