"""A child of the pool: billiard's own loop, over a socket of its own."""

import marshal
import mmap
import os
import signal
import sys
from collections import deque
from collections.abc import Callable
from time import monotonic_ns, sleep
from typing import Any
from uuid import UUID

from billiard import pool as billiard_pool
from billiard.compat import mem_rss
from billiard.common import _should_have_exited
from billiard.einfo import ExceptionInfo
from celery.concurrency import prefork

from . import answers, fast, guards, limits, process, wire
from .fast import tracers
from .messenger.growth import Growth
from .messenger.live_stacks import REPORTER
from .compat import policy
from .request import complete

ACK, TASK, READY = billiard_pool.ACK, billiard_pool.TASK, billiard_pool.READY

#: Answers wait for those of the same packet, unless these take longer than this (in nanoseconds).
HOLD = 5_000_000

#: The longest wait for an acknowledgement, in nanoseconds. Only a messenger that is frozen or gone takes so long.
ACK_TIMEOUT = 2_000_000_000
#: Marks a job on the page that is too short to wait for its acknowledgement.
NO_WAIT = 1 << 63

PAGE = 4096
#: Where the copy of the held answers starts on the page.
HELD_START = 80


def page_of(fd):
    """The fields that messenger and child share."""
    try:
        return memoryview(mmap.mmap(fd, PAGE)).cast("Q")
    finally:
        wire.close(fd)


def completed(jobs, fds):
    """`jobs`, with their requests as Celery has them and the parts that came beside the packet."""
    fds = iter(fds) if fds else None
    jobs = [joined(job, fds) for job in jobs] if fds else list(jobs)
    for index, job in enumerate(jobs):
        complete(job[3])
        if isinstance(job[3].get("id"), UUID):  # result stores make no key of it
            job[3]["id"] = job[2]
        elif type(job[3].get("id", "")) is not str:  # the messenger has only its text
            jobs[index] = (*job[:2], job[3]["id"], *job[3:])
    return jobs


def joined(job, fds):
    """A length stands for the next memfd, which has the whole job or its body."""
    if type(job[1]) is int:
        job = marshal.loads(wire.body_of(next(fds), job[1]))
    return (*job[:4], wire.body_of(next(fds), job[4]), *job[5:]) if type(job[4]) is int else job


class Jobs:
    """What billiard's loop takes for its two queues: it gets jobs here, and puts answers."""

    def __init__(self, packets, page, watch_memory=False, exit_state="exit"):
        self.packets = packets
        self.page = page
        self.rss = mem_rss if watch_memory else lambda: 0
        self.waiting = []
        self.answers = deque()
        self.since = 0
        self.begun = 0
        #: When the last job began. The time on the page moves while its limits pause.
        self.began = 0
        self.exit_state = exit_state
        self.deferred = None
        self.heap = None
        #: The last job's arguments. billiard's loop holds this list until the next job.
        self.call = []
        self.poll = wire.poll()
        self.poll.register(packets.socket.fileno(), wire.POLLIN)
        self.growth = Growth(packets)
        #: The name of the last task, if its growth is measured.
        self.measured = None
        #: The last job's `MemoryError`. It ends Celery's worker, whose restart frees what has leaked.
        self.memory_error: MemoryError | None = None

    def next(self):
        """The next job, as billiard frames it; ends the loop when there will be none."""
        if self.memory_error is not None:
            sys.exit(billiard_pool.EX_RECYCLE)
        while True:
            self.confirm()
            if job := self.take():
                self.call = list(job[1:])
                return TASK, (job[0], None, self.tracer(job[0]), self.call, {})
            self.flush()
            is_idle = not (self.deferred and self.deferred.is_due())
            if is_idle and self.heap and not self.poll.poll(self.heap.delay * 1000):
                self.call.clear()
                self.heap.trim()
            try:
                self.waiting = self.received(wait=is_idle)
            except BlockingIOError:
                self.deferred.wait(self.packets.socket.fileno())

    def tracer(self, token: int) -> Callable[..., Any]:
        is_early = self.page[limits.UNACKNOWLEDGED] & ~NO_WAIT == token
        return self.trace_acknowledged if is_early else guards.trace_job

    def trace_acknowledged(self, *call: Any) -> Any:
        """Reports the start. Without `NO_WAIT`, the job runs once its acknowledgement has left: no kill repeats it."""
        page = self.page
        token = page[limits.RUNNING]
        self.packets.send(("began", token, self.began))
        while page[limits.UNACKNOWLEDGED] == token and (waited := monotonic_ns() - self.began) < ACK_TIMEOUT:
            if self.poll.poll(5) and page[limits.UNACKNOWLEDGED] == token:  # another packet precedes `wake`
                sleep(min(waited / 4e9, 0.005))
            page[limits.SINCE] = monotonic_ns()  # its time limits begin afterwards
        return guards.trace_job(*call)

    def confirm(self, wait: bool = False) -> None:
        """Adds the answers for results that the store has confirmed or refused."""
        if self.deferred and self.deferred.is_due():
            for answer in self.deferred.outcomes(self.flush, wait):
                self.answers.append(answer)

    def take(self):
        """The next of the jobs that have been received, unless it is recalled."""
        if not self.waiting:
            return None
        if self.waiting[-1][0] == self.page[limits.RECALLED]:
            return self.give_back()
        job = self.waiting.pop()
        self.measured = job[1] if self.page[limits.MEASURES] else None
        return job

    def give_back(self):
        """The jobs that wait are the messenger's again: another child may run them by now."""
        left, self.waiting = self.waiting, []
        if left:
            self.page[limits.RECALLED] = 0
            self.packets.send(("left", tuple(job[0] for job in reversed(left))))

    def received(self, wait=True):
        message = self.packets.receive(wait)
        if message and message[0][0] == "wake":
            return []
        if not message or message[0][0] != "run":
            raise SystemExit(0)
        (_, jobs), fds = message
        return list(reversed(completed(jobs, fds)))

    def put(self, message):
        """Takes billiard's word that a job begins, or how it ended."""
        kind, arguments = message
        if kind == ACK:
            self.begin(arguments[0])
        elif kind == READY:
            self.end(arguments[0], *arguments[2])

    def begin(self, token):
        page, now = self.page, monotonic_ns()
        if not self.answers:
            self.since = now
        elif now - self.since > HOLD or not self.copy_to_page():
            self.flush()
            self.since = now
        self.begun += 1
        page[limits.SINCE] = self.began = now
        page[limits.RUNNING] = token
        page[limits.BEGUN] = self.begun

    def copy_to_page(self) -> bool:
        """Shows the held answers to the messenger, because the next job may hang or crash. Returns whether they fit."""
        data = wire.dumps(("done", tuple(self.answers)))
        end = HELD_START + len(data)
        if end > PAGE:
            return False
        self.page.obj[HELD_START:end] = data
        self.page[limits.HELD] = len(data)
        return True

    def end(self, token, returned, value):
        page = self.page
        page[limits.RUNNING] = 0
        if self.measured:
            self.growth.end(token, self.measured)
        answer = answers.answer(token, returned, value, page[limits.SINCE], self.rss(), self.exit_state)
        answer += answers.doubt(self.began)
        error = None if answer[1] == "ok" else answers.exception(value[1] if returned else value)
        self.memory_error = error if isinstance(error, MemoryError) else None
        self.answers.append(answers.sent(answer) if self.deferred and self.deferred.token == token else answer)

    def flush(self, *_):
        """Sends what has ended. It handles a signal, too, which may come at any time: each answer is taken once."""
        ended = []
        try:
            while True:
                ended.append(self.answers.popleft())
        except IndexError:
            pass
        if ended:
            for packet in answers.packets(ended):
                self.packets.socket.send(packet)

    def disown(self):
        """In what a task has forked: it must neither run jobs nor write to the page."""
        self.waiting, self.deferred, self.measured, self.heap = [], None, None, None
        self.packets.close()
        self.page = memoryview(bytearray(PAGE)).cast("Q")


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
        signal.signal(signal.SIGURG, self.jobs.flush)
        os.register_at_fork(after_in_child=self.jobs.disown)

    def on_loop_start(self, pid):
        guards.install(self.app, self.jobs.packets, self.jobs.page)
        paths = fast.install(self.app, self.jobs.packets)
        self.jobs.deferred = fast.defer_results(self.app, paths, self.jobs.page)
        self.jobs.heap = fast.find_heap(self.app)
        REPORTER.start()
        self.jobs.packets.send(("up", pid))

    def _do_exit(self, pid, exitcode, exc=None):
        """Says the last, runs the receivers of the signal, and ends."""
        if exitcode is None:
            exitcode = billiard_pool.EX_FAILURE if exc else billiard_pool.EX_OK
        try:
            self.say_goodbye(exitcode, exc)
            guards.finish()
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
                jobs.confirm(wait=True)
                jobs.flush()
            if not terminated and exc is None:
                jobs.packets.send(("bye", "limit" if exitcode == billiard_pool.EX_RECYCLE else "exit"))
        except OSError:
            pass  # the messenger has gone
