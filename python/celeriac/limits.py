"""Interrupts a running task, in the child: soft and hard time limits, and revokes that terminate.

The messenger's side, with a sequence diagram, is `crates/python/src/pool/interrupt.rs`. A task in a process of its own is
interrupted by a signal, see `guard`. A coroutine is cancelled and ends with an exception of `CANCELLED`, see
`pools/coroutines.py`. The pool solo raises an exception in its task, see `pools/solo.py`.
"""

import os
import signal

from billiard.common import _shutdown_cleanup
from billiard.exceptions import SoftTimeLimitExceeded, TimeLimitExceeded
from celery.exceptions import Ignore

#: The fields of the page that messenger and child share (`docs/internals/python-host.md`).
RUNNING, SINCE, BEGUN, SIGNALLED, RECALLED, HELD, SIGNAL, MAY_DEFER, MEASURES, UNACKNOWLEDGED = range(10)

#: Signals that end a child, with the handler that billiard installs or without one.
TERMINATING = (signal.SIGHUP, signal.SIGQUIT, signal.SIGTERM, signal.SIGUSR2)

#: What a cancelled coroutine ends with, by the kind of the cancellation.
CANCELLED = {
    "soft": lambda argument: SoftTimeLimitExceeded(),
    "hard": lambda argument: TimeLimitExceeded(argument),
    "revoke": lambda argument: Ignore("revoked"),
}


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
        if is_for_this_job():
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
    signal.signal(signal.SIGUSR1, soft)
    for signum in TERMINATING:
        # billiard ignores SIGTERM where REMAP_SIGTERM is set, but the messenger ends jobs with it.
        handlers = {_shutdown_cleanup: terminate, signal.SIG_IGN: terminate, signal.SIG_DFL: die}
        handler = handlers.get(signal.getsignal(signum))
        if handler is not None and (shields or before[signum] == signal.SIG_IGN):
            signal.signal(signum, handler)
