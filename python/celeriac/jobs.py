"""Runs tasks one after the other, in a child of the pool or in the pool solo. `Jobs.run` runs one task.

A *job* is a task as the messenger (the Rust process) sends it: a tuple of its number, the *token*, and the arguments of
Celery's tracer. Several come in one packet. An *answer* says how a job has ended (`answers.py`). Answers are held for
up to `HOLD`, so that they share a packet too. The *page* is memory that both processes see, so the messenger can read
there which job runs, even after a crash (`crates/python/src/host/page.rs`).
"""

from __future__ import annotations

import struct
import sys
from collections import deque
from contextlib import suppress
from socket import SO_RCVTIMEO, SOL_SOCKET
from time import monotonic_ns, sleep
from typing import TYPE_CHECKING, Any

from billiard.compat import mem_rss
from billiard.pool import EX_RECYCLE, READY, TASK

from . import answers, guards, wire
from .guards import confirms
from .limits import BEGUN, HELD, MEASURES, RECALLED, RUNNING, SINCE, UNACKNOWLEDGED
from .messenger.growth import Growth
from .request import completed

if TYPE_CHECKING:
    from .fast.deferred import Deferred
    from .fast.heap import Heap

#: The longest time for which an answer waits for those of later jobs, in nanoseconds.
HOLD = 5_000_000
#: The longest wait for an acknowledgement, in nanoseconds. Only a messenger that is frozen or gone takes so long.
ACK_TIMEOUT = 2_000_000_000
#: After so many milliseconds without a job, the process waits for RabbitMQ to confirm what its tasks have sent.
IDLE = 5
#: The page's `UNACKNOWLEDGED` has the token of an early task until that is acknowledged. This bit is set there if the
#: task is too short to wait for that.
NO_WAIT = 1 << 63
#: The size of the page, and where the copy of the held answers starts.
PAGE, HELD_START = 4096, 80

Job = tuple[Any, ...]


class Jobs:
    """Stands for both queues of billiard's worker loop, which gets jobs by `next` and reports by `put`.

    `watch_memory` adds the process's size to each answer. `exit_state` is the answer to a task's `SystemExit`.
    """

    def __init__(self, packets: wire.Packets, page: Any, watch_memory: bool = False, exit_state: str = "exit") -> None:
        self.packets, self.page, self.watch_memory, self.exit_state = packets, page, watch_memory, exit_state
        #: The jobs that have not begun, the next one last.
        self.waiting: list[Job] = []
        #: The answers that have not been sent, and when the job of the first one began.
        self.answers: deque[Any] = deque()
        self.held_since = 0
        #: When the last job began. The page's `SINCE` can be later, because time limits count from there.
        self.began = 0
        #: The last job's arguments. billiard's loop keeps this list until the next job, so `trim` empties it.
        self.job: list[Any] = []
        #: The last job's `MemoryError`. It ends Celery's worker, whose restart frees what has leaked.
        self.memory_error: MemoryError | None = None
        #: The name of the last task, if the messenger wants to know by how much it raises the process's memory.
        self.measured: str | None = None
        self.growth = Growth(packets)
        #: The writes of results that Redis has yet to confirm, if this process may go on without waiting for them.
        self.deferred: Deferred | None = None
        self.heap: Heap | None = None  # returns free memory to the system, for `trim`
        self.poll = wire.poll()
        self.poll.register(packets.socket.fileno(), wire.POLLIN)

    def run(self, token: int, *call: Any) -> None:
        """An exception that escapes the tracer ends the job by `put`."""
        self.begin(token)
        outcome = guards.trace_job(token, *call)
        self.end(token, True, outcome)  # True: the tracer has returned

    def begin(self, token: int) -> None:
        """Names the job on the page, so that signals reach it and the messenger knows what a crash has hit."""
        page, now = self.page, monotonic_ns()
        if not self.answers:
            self.held_since = now
        elif now - self.held_since > HOLD or not self.copy_answers_to_page():
            self.flush()
            self.held_since = now
        is_acked_early = page[UNACKNOWLEDGED] & ~NO_WAIT == token
        page[SINCE] = self.began = now
        page[RUNNING] = token
        page[BEGUN] += 1
        if is_acked_early:
            self.wait_for_acknowledgement(token)

    def wait_for_acknowledgement(self, token: int) -> None:
        """Reports the start. Unless `NO_WAIT`, it waits until the task is acknowledged, so no kill repeats it."""
        self.packets.send(("began", token, self.began))
        while self.page[UNACKNOWLEDGED] == token and (waited := monotonic_ns() - self.began) < ACK_TIMEOUT:
            # The messenger's packet `wake` ends the poll. If another unread packet ends it, a sleep avoids spinning.
            if self.poll.poll(5) and self.page[UNACKNOWLEDGED] == token:
                sleep(min(waited / 4e9, 0.005))  # a quarter of the time waited so far, in seconds
            self.page[SINCE] = monotonic_ns()  # its time limits begin afterwards

    def end(self, token: int, returned: bool, value: Any) -> None:
        """Adds the answer for what the tracer has returned, or for the exception that has escaped it."""
        self.page[RUNNING] = 0
        if self.measured:
            self.growth.end(token, self.measured)
        rss = mem_rss() if self.watch_memory else 0
        answer = answers.answer(token, returned, value, self.page[SINCE], rss, self.exit_state)
        answer += answers.doubt(self.began)  # whether a message that the task has sent may be lost
        self.memory_error = None
        if answer[1] != "ok":  # an answer starts with the token and a state
            error = answers.exception(value[1] if returned else value)
            self.memory_error = error if isinstance(error, MemoryError) else None
        if self.deferred and self.deferred.token == token:
            answer = answers.sent(answer, self.deferred.value)  # `confirm` adds a second answer when it is stored
        self.answers.append(answer)

    def put(self, message: tuple[int, Any]) -> None:
        """billiard reports each job here. Only one that has raised still lacks its answer."""
        kind, arguments = message
        if kind == READY and not arguments[2][0]:  # the token, an unused number, and (returned, value)
            self.end(arguments[0], *arguments[2])

    def next(self) -> tuple[int, Any]:
        """The next job, in billiard's form. Without one, it sends the answers and waits. `SystemExit` ends the loop."""
        if self.memory_error is not None:
            sys.exit(EX_RECYCLE)
        awaits_store = self.confirm()
        while not (self.waiting and (job := self.take())):
            self.flush()
            if confirms.trailing:  # RabbitMQ has yet to confirm a message of an earlier task
                confirms.catch_up(lambda: not self.poll.poll(IDLE))
            if awaits_store and self.deferred:
                try:
                    self.receive(wait=False)
                except BlockingIOError:
                    self.deferred.wait(self.packets.socket.fileno())
                awaits_store = self.confirm()
            else:
                try:
                    self.receive()
                except BlockingIOError:  # the timeout of `trim_when_idle`
                    self.trim()
        self.job = list(job)
        return TASK, (job[0], None, self.run, self.job, {})  # token, an unused number, function, args, kwargs

    def trim_when_idle(self, heap: Heap | None) -> None:
        """Makes `receive` time out after `heap.delay` idle seconds, for `trim`. A poll would cost a call per job."""
        self.heap = heap
        if heap:  # only this end of the socket gets the timeout, and the messenger never waits at it
            timeout = struct.pack("ll", *divmod(int(heap.delay * 1e6), 10**6))
            with suppress(OSError):  # a sandbox
                self.packets.socket.setsockopt(SOL_SOCKET, SO_RCVTIMEO, timeout)

    def trim(self) -> None:
        """Returns free memory to the system, and then waits for a packet, so that it runs once in each idle period."""
        self.job.clear()
        if self.heap:
            self.heap.trim()
            self.trim_when_idle(self.heap)
        self.poll.poll()

    def receive(self, wait: bool = True) -> None:
        """Reads a packet: `("run", jobs)` with file descriptors for large jobs, or `wake`. All else ends the loop."""
        message = self.packets.receive(wait)
        if message and message[0][0] == "run":
            self.waiting = completed(message[0][1], message[1])[::-1]  # `completed` adds the descriptors' data
        elif not message or message[0][0] != "wake":
            raise SystemExit(0)

    def take(self) -> Job | None:
        """The next job that has been received. If the messenger has recalled it, all that wait go back instead."""
        if not self.waiting or self.waiting[-1][0] == self.page[RECALLED]:
            self.give_back()
            return None
        job = self.waiting.pop()
        self.measured = job[1] if self.page[MEASURES] else None  # `job[1]` is the task's name
        return job

    def give_back(self) -> None:
        """Returns the jobs that have not begun to the messenger, which gives them to another child."""
        left, self.waiting = self.waiting, []
        if left:
            self.page[RECALLED] = 0
            self.packets.send(("left", tuple(job[0] for job in reversed(left))))

    def confirm(self, wait: bool = False) -> bool:
        """Adds the answers for the `deferred` results that Redis has replied to. True if more replies are due."""
        if not (self.deferred and self.deferred.is_due()):
            return False
        for answer in self.deferred.outcomes(self.flush, wait):
            self.answers.append(answer)
        return self.deferred.is_due()

    def copy_answers_to_page(self) -> bool:
        """Shows the held answers to the messenger, because the next job may hang or crash. Returns whether they fit."""
        data = wire.dumps(("done", tuple(self.answers)))
        if (end := HELD_START + len(data)) > PAGE:
            return False
        self.page.obj[HELD_START:end] = data
        self.page[HELD] = len(data)
        return True

    def flush(self, *_: Any) -> None:
        """Sends the held answers. It is also a signal handler and can interrupt itself, so it pops them one by one."""
        ended = []
        try:
            while self.answers:
                ended.append(self.answers.popleft())
        except IndexError:
            pass
        for packet in answers.packets(ended) if ended else ():
            self.packets.socket.send(packet)

    def disown(self) -> None:
        """Called in a process that a task has forked, which must neither run jobs nor write to the shared page."""
        self.waiting, self.deferred, self.measured, self.heap = [], None, None, None
        self.packets.close()
        self.page = memoryview(bytearray(PAGE)).cast("Q")
