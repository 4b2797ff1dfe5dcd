"""Interrupts a running task, in the child: soft and hard time limits, and revokes that terminate.

The messenger's side, with a sequence diagram, is `crates/python/src/pool/interrupt.rs`. A task in a process of its own is
interrupted by a signal, see `guard`. A coroutine is cancelled and ends with an exception of `CANCELLED`, see
`pools/coroutines.py`. The pool solo raises an exception in its task, see `pools/solo.py`.
"""

import os
import signal
from traceback import walk_stack
from types import FrameType

from billiard.common import _shutdown_cleanup
from billiard.exceptions import SoftTimeLimitExceeded, TimeLimitExceeded
from celery._state import _task_stack
from celery.app.task import Task
from celery.exceptions import Ignore

from .system import job_signals

#: The fields of the page that messenger and child share (`crates/python/src/host/page.rs`).
RUNNING, SINCE, BEGUN, SIGNALLED, RECALLED, HELD, SIGNAL, MAY_DEFER, MEASURES, UNACKNOWLEDGED = range(10)

#: Signals that end a child, with the handler that billiard installs or without one.
TERMINATING = (signal.SIGHUP, signal.SIGQUIT, signal.SIGTERM, signal.SIGUSR2)

#: What a cancelled coroutine ends with, by the kind of the cancellation.
CANCELLED = {
    "soft": lambda argument: SoftTimeLimitExceeded(),
    "hard": lambda argument: TimeLimitExceeded(argument),
    "revoke": lambda argument: Ignore("revoked"),
}


def is_shielded(frame: FrameType) -> bool:
    """Whether a signal from outside the worker spares this process.

    A task that runs again after its process has ended gets the signal, as in Celery. Spared, it could outlast the grace
    period and be killed without its cleanup, so its next run would meet its own locks. A resumable task stops by itself.
    """
    if (task := _task_stack.top) is None:
        return True
    runs_again = task.acks_late and task.reject_on_worker_lost and getattr(task, "resumable", False) is not True
    return not (runs_again or handles_exit(task, frame))


def handles_exit(task: Task, frame: FrameType) -> bool:
    """Whether a running function of the task's package names `SystemExit`, which a signal raises in Celery."""
    package = task.__module__.partition(".")[0]
    own = (each for each, _ in walk_stack(frame) if str(each.f_globals.get("__name__")).partition(".")[0] == package)
    return any("SystemExit" in each.f_code.co_names for each in own)


def guard(page, shields):
    """Makes this process ignore signals for a job that it does not run.

    A signal goes to a process, which may run the next job by the time it arrives. So the messenger writes to the page which
    job the signal is for. Without `shields`, a signal that ends a child of Celery ends this one too.
    """

    def is_for_this_job():
        return page[RUNNING] and page[RUNNING] == page[SIGNALLED]

    def soft(signum, frame):
        if is_for_this_job():
            raise SoftTimeLimitExceeded()

    def terminate(signum, frame):
        if is_for_this_job() or (before[signum] is _shutdown_cleanup and not is_shielded(frame)):
            _shutdown_cleanup(signum, frame)

    def die(signum, frame):
        if is_for_this_job():
            signal.signal(signum, signal.SIG_DFL)
            os.kill(os.getpid(), signum)

    def restore():
        """In a process that a task has forked: signals end it as they would with Celery."""
        for signum, handler in before.items():
            if signal.getsignal(signum) in (terminate, die):
                signal.signal(signum, signal.SIG_DFL if handler == signal.SIG_IGN else handler)

    before = {signum: signal.getsignal(signum) for signum in TERMINATING}
    os.register_at_fork(after_in_child=restore)
    job_signals.CHECKS.append(is_for_this_job)
    signal.signal(signal.SIGUSR1, soft)
    for signum in TERMINATING:
        # billiard ignores SIGTERM where REMAP_SIGTERM is set, but the messenger ends jobs with it.
        handlers = {_shutdown_cleanup: terminate, signal.SIG_IGN: terminate, signal.SIG_DFL: die}
        handler = handlers.get(signal.getsignal(signum))
        if handler is not None and (shields or before[signum] == signal.SIG_IGN):
            signal.signal(signum, handler)
