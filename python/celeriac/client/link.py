"""Starts and serves the messenger (Rust) of a scheduler or a monitor (`crates/python/src/client/app.rs`)."""

from __future__ import annotations

import logging
import os
import signal
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from queue import SimpleQueue
from typing import Any, NoReturn

from .. import wire
from ..messenger.program import start_messenger
from ..report.credentials import ask_provider
from .shield import shield

#: Seconds after which code of the app counts as hung. Heartbeats to the messenger stop, so a standby takes over.
HUNG = 300
#: Seconds that the messenger may take to stop, and to pass a scheduler's leadership on.
STOP_TIMEOUT = 2.5
#: The number of threads for slow questions, and the most questions that wait for them.
THREADS = 4
MAX_WAITING = 256


class Link:
    """Call `serve` in a loop. It answers the messenger's questions, logs its lines, and keeps the rest in `heard`."""

    def __init__(self, command: str, start: dict[str, Any], logger: logging.Logger, hidden: Sequence[str] = ()) -> None:
        """Runs `celeriac COMMAND` without the variables in `hidden`, and sends it `start` as the first message."""
        self.logger = logger
        #: The function for each question of the messenger, by its name. A text as the answer is an error message.
        self.answers: dict[str, Callable[[Any], Any]] = {"credentials": ask_provider}
        #: The same for questions that wait for a server. Threads answer them, so that they hold up no others.
        self.slow_answers: dict[str, Callable[[Any], Any]] = {}
        self.slow_questions: SimpleQueue[tuple[Any, ...]] | None = None
        #: The last message of each other kind. `standalone` has the reason why the messenger cannot work.
        self.heard: dict[str, Any] = {}
        self.is_open = False
        self.busy_since: float | None = None
        self.lock = wire.allocate_lock()
        variables = {name: value for name, value in os.environ.items() if name not in hidden}
        try:
            self.pid, fd = start_messenger(command, variables)
        except OSError as error:
            self.heard["standalone"] = f"cannot run the command celeriac: {error}"
            return
        self.is_open = True
        self.stream = wire.Stream(fd)
        self.send(start)
        wire.start_new_thread(self.send_heartbeats, ())

    def send_heartbeats(self) -> None:
        """Runs in a thread, so that a slow call of the app is not taken for a frozen process."""
        signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        while self.is_open:
            if (since := self.busy_since) is None or time.monotonic() - since < HUNG:
                self.send(("pulse",))
            shield.remind()  # repeats a signal that `busy` has delayed for too long
            wire.sleep(1)

    def send(self, message: Any) -> None:
        with self.lock, suppress(OSError):  # `serve` notices that the messenger has ended
            self.stream.send(message)

    def wait_until_started(self) -> None:
        """Serves until a scheduler's messenger has connected or given up. Health checks run by then."""
        # `publishes` comes with the connection. It says whether tasks go to another broker than the schedule's.
        while self.is_open and not {"publishes", "standalone"} & self.heard.keys():
            self.serve(1)

    def serve_command(self) -> NoReturn:
        """Serves a messenger that runs one command, and exits with its code."""
        while self.is_open:
            self.serve(1)
        sys.exit(f"Error: {self.heard.get('standalone', 'the messenger has ended')}")

    def serve(self, timeout: float) -> None:
        """Waits for a message for at most this many seconds, and handles it."""
        if not self.is_open:
            time.sleep(timeout)
            return
        # Celery's signal handler closes the scheduler within this wait, and a poll object is not reentrant.
        poller = wire.poll()
        poller.register(self.stream.fileno(), wire.POLLIN)
        if poller.poll(timeout * 1000) and self.is_open:
            with self.busy():
                received = self.stream.receive()
                if received is None:
                    self.end()
                else:
                    self.handle(*received[0])

    def handle(self, kind: str, content: Any) -> None:
        if kind == "question":
            number, question, argument = content
            if question in self.slow_answers:
                self.answer_later(number, self.slow_answers[question], argument)
            else:
                self.answer(number, lambda argument: self.answers[question](argument), argument)
        elif kind == "log":
            self.logger.log(content[0], "%s", content[1])
        elif kind == "exit":  # the messenger has printed why
            self.heard[kind] = content
            self.end()
            raise SystemExit(content)
        else:
            self.heard[kind] = content

    def answer(self, number: int, find: Callable[[Any], Any], argument: Any) -> None:
        try:
            answer = find(argument)
        except Exception as error:
            answer = repr(error)
        self.send(("answer", number, not isinstance(answer, str), answer))  # the third item says that it succeeded

    def answer_later(self, *question: Any) -> None:
        if self.slow_questions is None:
            self.slow_questions = SimpleQueue()
            for _ in range(THREADS):
                wire.start_new_thread(self.answer_slow_questions, (self.slow_questions,))
        if self.slow_questions.qsize() < MAX_WAITING:
            self.slow_questions.put(question)
        else:
            self.send(("answer", question[0], False, "the app cannot keep up with the monitor's requests"))

    def answer_slow_questions(self, questions: SimpleQueue[tuple[Any, ...]]) -> None:
        while True:
            self.answer(*questions.get())

    @contextmanager
    def busy(self) -> Iterator[None]:
        """Delays SIGTERM and SIGINT during this work. If that takes longer than `HUNG`, the heartbeats stop."""
        if self.busy_since is not None:
            yield
            return
        with shield:
            self.busy_since = time.monotonic()
            try:
                yield
            finally:
                self.busy_since = None

    def close(self) -> None:
        """Asks the messenger to stop and to give up its leadership, and waits for that, unless it interrupts `busy`."""
        if self.is_open and self.busy_since is None:
            self.send(("stop",))
            deadline = time.monotonic() + STOP_TIMEOUT
            while self.is_open and "stopped" not in self.heard and (left := deadline - time.monotonic()) > 0:
                self.serve(left)
        self.end()

    def end(self) -> None:
        if self.is_open:
            self.is_open = False
            with suppress(OSError):
                self.stream.socket.shutdown(2)  # `SHUT_RDWR`, also for processes that the app has forked
            self.stream.close()
            reap(self.pid)


def reap(pid: int) -> None:
    """Waits up to 250 ms for the messenger's exit, and then in a thread: a silent broker can delay that exit."""
    with suppress(ChildProcessError):  # the app has reaped it
        for _ in range(50):
            if wire.waitpid(pid, os.WNOHANG)[0]:
                return
            wire.sleep(0.005)
        wire.start_new_thread(wire.waitpid, (pid, 0))
