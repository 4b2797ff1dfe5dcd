"""The end of one task as one commit, where the broker's database has the results too.

Celery builds the messages and the states as ever, and `Commit` collects them in place of the broker and the store. The
messenger then commits them with the acknowledgement, if its worker still owns the task (`sql/broker/ends.sql`).

| the task | its end |
|---|---|
| has succeeded, and nothing of the app follows | travels with the job's answer, and the next task starts meanwhile |
| is a part of a chord, or retries | is awaited, because the last part has to add the body |
| has failed, or has hooks or receivers | is awaited before these run, and the acknowledgement follows them |
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cache
from logging import getLogger
from time import monotonic_ns
from typing import Any

from kombu.exceptions import EncodeError

from ..messenger import commits, sends
from ..postgres.broker import COLLECTOR, Broker
from ..postgres.results.errors import Unreachable
from ..postgres.results.location import is_same_schema
from ..postgres.row import Outgoing, batch
from ..postgres.waiting import wait
from . import ending

logger = getLogger("celery.app.trace")

#: The most bytes of an end that travels with an answer. It shares a packet with the answer's text.
SMALL = 30 << 10
#: The seconds of one wait for the messenger. They are fewer than `ending.GRACE`.
PATIENCE = 100


class Commit:
    #: After its commit, the task's further writes are made one by one.
    is_open = True
    #: The facts and the bytes of its batch, if that travels with the job's answer.
    carried: tuple[str, bytes] | None = None
    #: Whether Celery is calling errbacks, of which those that it would run at once are postponed.
    calls_errbacks = False

    def __init__(self, end: ending.Ending, backend: Any, token: int) -> None:
        self.end, self.backend, self.token, self.since = end, backend, token, monotonic_ns()
        self.rows: list[Outgoing] = []
        #: For each chord that it counts a part in, the request of that part.
        self.parts: dict[str, Any] = {}
        self.errbacks: list[Callable[[], Any]] = []

    # What `COLLECTOR` is asked

    def is_own(self) -> bool:
        return self.is_open

    def take(self, broker: Broker, message: Outgoing) -> bool:
        facts = message.facts
        is_of_end = "task_id" in facts or facts["routing_key"] == "task.sent"
        if not (self.is_open and is_of_end and leads_to(broker, self.backend.broker)):
            return False
        # Nothing is declared meanwhile, so the message carries the declarations that the database may lack.
        self.rows.append(message.but(**broker.topology.facts_of(facts["exchange"], has_snapshot=False)))
        return True

    def take_writes(self, backend: Any, rows: Sequence[Outgoing]) -> bool:
        if is_taken := self.is_open and backend.shares_broker():
            self.rows += rows
        return is_taken

    # What the guards call

    def is_collecting(self) -> bool:
        return self.is_open and COLLECTOR.get() is self

    def collect(self, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        """Calls a function of Celery's whose messages and writes belong to this end."""
        # This is `ending.calling`, inlined for speed.
        end, token = self.end, COLLECTOR.set(self)
        before, end.is_writing, end.is_calling = (end.is_writing, end.is_calling), True, True
        try:
            return function(*args, **kwargs)
        finally:
            end.is_writing, end.is_calling = before
            COLLECTOR.reset(token)

    def conclude(self, is_last: bool) -> None:
        """Commits a success. `is_last` says that no code of the app follows it."""
        if is_last and not self.parts and len((whole := batch(self.rows))[0]) * 4 + len(whole[1]) <= SMALL:
            self.is_open, self.carried = False, whole
        else:
            self.commit(is_last)

    def commit(self, is_last: bool = False, has_failed: bool = False) -> None:
        """Waits for the commit, and then runs the errbacks that have waited for it.

        If the server can never take the end, its error fails the task, unless that has failed. It raises `Dropped` if
        the worker has lost the task.
        """
        try:
            verdict, detail = self.ask(is_last, has_failed)
            while verdict == "completes":
                self.add_body(detail)
                verdict, detail = self.ask(is_last, has_failed)
        finally:
            errbacks, self.is_open, self.rows, self.parts, self.errbacks = self.errbacks, False, [], {}, []
        if verdict == "dropped":
            raise ending.Dropped
        if verdict == "refused" and not has_failed:
            self.is_open = True
            raise EncodeError(detail)  # the tracer fails a task for this error, in each version of Celery
        for errback in errbacks:
            try:
                errback()
            except Exception:
                logger.exception("An errback has raised an exception")

    def ask(self, is_last: bool, has_failed: bool) -> tuple[str, str]:
        flags = is_last and not self.errbacks, has_failed, sends.last > self.since
        request = self.token, *batch(self.rows), *flags
        return commits.ask(self.backend.app, request, lambda fd: ending.unhurried(wait, [fd], PATIENCE))

    def add_body(self, chord: str) -> None:
        """Adds the body of a chord, or its failure. Without the store, the next verdict asks for it again."""
        try:
            ending.unhurried(self.collect, self.backend.complete_chord, self.parts[chord], list(self.rows))
        except Unreachable as error:
            logger.warning("Cannot read the parts of the chord %s yet: %s", chord, error)


@cache
def leads_to(broker: Broker, store: Broker) -> bool:
    return is_same_schema(broker.server.address, store.server.address)
