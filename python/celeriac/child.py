"""A child of the pool: billiard's own loop, over a socket of its own. `jobs.py` has what it does for each task."""

import mmap
import os
import sys

from billiard import pool as billiard_pool
from billiard.common import _should_have_exited
from billiard.einfo import ExceptionInfo
from celery.concurrency import prefork

from . import fast, guards, limits, process, wire
from .fast import tracers
from .guards import confirms
from .jobs import PAGE, Jobs
from .messenger.live_stacks import REPORTER
from .compat import policy


def page_of(fd):
    """The fields that messenger and child share."""
    try:
        return memoryview(mmap.mmap(fd, PAGE)).cast("Q")
    finally:
        wire.close(fd)


class Worker(billiard_pool.Worker):
    """Celery's pool worker; `settings` is the worker, or what a fresh interpreter knows of it."""

    synq = inqW_fd = synqW_fd = wait_for_syn = on_ready_counter = None
    sigprotection = False

    def __init__(self, settings, fds, parent):
        # Without billiard's own: that is about pipes, which we do not have.
        self.fds = fds
        self.app = settings.app
        self.maxtasks = settings.max_tasks_per_child or None
        self.max_memory_per_child = settings.max_memory_per_child or None
        # Celery's functions are looked up late, because instrumentation libraries replace them.
        self.initializer, self.initargs = prefork.process_initializer, (settings.app, settings.hostname)
        self.on_exit = prefork.process_destructor
        self.parent = parent
        self.prepare_tracers = tracers.for_next_child()

    def _make_child_methods(self, *_):
        sock, page = self.fds
        self.jobs = Jobs(wire.Packets(sock), page_of(page), bool(self.max_memory_per_child))
        self.inq = self.outq = self.jobs
        self.wait_for_job = self.jobs.next

    def after_fork(self):
        self.prepare_tracers()
        super().after_fork()
        process.die_with(self.parent)
        limits.guard(self.jobs.page, shields=policy.of(self.app).shields_tasks)
        os.register_at_fork(after_in_child=self.jobs.disown)

    def on_loop_start(self, pid):
        guards.install(self.app, self.jobs.packets, self.jobs.page)
        confirms.may_trail = True
        paths = fast.install(self.app, self.jobs.packets)
        self.jobs.deferred = fast.defer_results(self.app, paths, self.jobs.page)
        self.jobs.trim_when_idle(fast.find_heap(self.app))
        REPORTER.start()
        self.jobs.packets.send(("up", pid))

    def _do_exit(self, pid, exitcode, exc=None):
        """Says the last, runs the receivers of the signal, and ends."""
        if exitcode is None:
            exitcode = billiard_pool.EX_FAILURE if exc else billiard_pool.EX_OK
        try:
            self.say_goodbye(exitcode, exc)
            self.on_exit(pid, exitcode)
            for stream in (sys.__stdout__, sys.__stderr__):
                stream.flush()
        finally:
            os._exit(exitcode)

    def say_goodbye(self, exitcode, exc):
        jobs = self.jobs
        running, terminated = jobs.page[limits.RUNNING], _should_have_exited[0]
        if running and not terminated:
            # Only an older billiard gets here: it does not report what a job itself raised to end the process.
            jobs.end(running, False, ExceptionInfo())
        try:
            jobs.flush()
            if not terminated:
                confirms.catch_up(lambda: True)
                jobs.confirm(wait=True)
                jobs.flush()
            if not terminated and exc is None:
                jobs.packets.send(("bye", "limit" if exitcode == billiard_pool.EX_RECYCLE else "exit"))
        except OSError:
            pass  # the messenger has gone
