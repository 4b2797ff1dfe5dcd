"""The Django connections of one `async def` task. Its queries use those of its tracer, with whatever a hook has set.

The tracer, Celery's synchronous code around the task, *lends* them. `run` installs them in the thread of each function
of `sync_to_async`. `give_back` returns them, or *abandons* them to a query that outlasts the task. Between two queries,
`slots.py` may close them for another task, unless they hold a transaction, a cursor or other state.
"""

from __future__ import annotations

import re
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from functools import cache, wraps
from typing import Any
from weakref import WeakSet

from billiard.exceptions import SoftTimeLimitExceeded

from . import connections
from .connections import Connections, is_open

#: Statements that only read or write rows, or delimit a transaction. Any other may leave something in the connection.
PLAIN = re.compile(
    r"[\s(]*(select\b.*\bfrom\b|select[^(]*$|with|insert|update|delete|begin|savepoint|release|rollback)", re.I | re.S
)
#: The SQL functions that leave a lock or a setting in the connection, even within such a statement.
STATEFUL = re.compile(r"(_lock(_shared)?|set_config)\s*\(", re.I)

#: Its attribute `session` is the `Session` whose function this thread runs.
RUNNING = threading.local()


class Session:
    """Only one thread at a time runs its queries."""

    #: Whether a function has run, and whether a statement may have left something in a connection, such as a lock.
    has_begun = has_state = False
    #: The `Slots` that bound the connections of its loop; `None` if no other task uses that loop.
    slots: Any = None
    #: Whether the tracer has left its connections to the queries for good, and whether the last query has ended.
    is_abandoned = has_ended = False

    def __init__(self, lent: Connections) -> None:
        self.lent, self.connections = lent, dict(lent)
        self.in_transaction = {alias for alias, each in lent.items() if each.in_atomic_block}
        #: The connections that the queries have opened, and the functions that `threads.py` has submitted for it.
        self.opened: list[Any] = []
        self.unfinished: list[Future[Any]] = []
        self.lock = threading.RLock()
        #: Stops a function that holds the tracer's thread after a time limit or a revoke.
        self.raise_if_interrupted: Callable[[], None] = lambda: None

    def leave_to_others(self) -> None:
        """On a thread that tasks share, it borrows only the connections that are in a transaction."""
        self.lent = {alias: self.lent[alias] for alias in self.in_transaction}
        self.connections = dict(self.lent)

    def run(self, function: Callable[[], Any]) -> Any:
        self.note(is_idle=False)
        outer = getattr(RUNNING, "session", None)  # set if another task's function makes this eager call
        try:
            with connections.installed(self.connections):
                if not self.has_begun:
                    self.has_begun, self.cursors = True, WeakSet[Any]()
                    connections.close_broken()
                RUNNING.session = self
                try:
                    return function()
                except BaseException as error:
                    if isinstance(error, SoftTimeLimitExceeded) or not isinstance(error, Exception):
                        connections.close_broken()  # a signal may have left a query unfinished
                    raise
        finally:
            RUNNING.session = outer
            self.note(is_idle=True)

    def note(self, is_idle: bool) -> None:
        if self.slots:
            self.slots.note(self, is_idle)  # only an idle session's connections may be closed for another task

    def run_on_loop(self, function: Callable[[], Any], is_tracer: bool) -> Any:
        """Runs a blocking function in the loop's thread. `is_tracer` says that this is the tracer's thread too.

        The task's running queries may need the loop, so it does not wait for their connections. It takes new ones with
        the same settings and tenant (`substitute`), except those of the tracer's open transactions.
        """
        if is_tracer and not self.is_busy():
            return function()
        kept = {alias: self.lent[alias] for alias in self.in_transaction if is_tracer}
        used = self.connections.copy()
        own = {alias: kept.get(alias) or connections.substitute(each) for alias, each in used.items()}
        try:
            with connections.installed(own):
                return function()
        finally:
            connections.close(each for alias, each in own.items() if alias not in kept)

    def before_connecting(self, connection: Any) -> None:
        if self.slots:
            self.slots.acquire(self)  # waits until this task may have connections
        if connection not in self.opened:
            self.opened.append(connection)
            # It goes first, because the app's `with execute_wrapper()` removes the last wrapper when its block ends.
            connection.execute_wrappers.insert(0, self.on_statement)

    def on_statement(self, execute: Any, sql: Any, parameters: Any, many: bool, context: dict[str, Any]) -> Any:
        self.cursors.add(context["cursor"])
        if not self.has_state and not getattr(RUNNING, "is_preparing", False):
            self.has_state = not isinstance(sql, str) or not PLAIN.match(sql) or bool(STATEFUL.search(sql))
        return execute(sql, parameters, many, context)

    def cancel_queries(self) -> None:
        connections.cancel_queries({*self.connections.copy().values(), *self.opened.copy()})

    def is_busy(self) -> bool:
        return not all(future.done() for future in self.unfinished.copy())

    def may_reconnect(self) -> bool:
        """Whether the task would not notice that its connections are closed."""
        if self.has_state or (self.has_begun and self.cursors):  # a queryset's iterator keeps a cursor
            return False
        return not any(is_open(each) and (each.in_atomic_block or not each.autocommit) for each in self.opened.copy())

    def close_opened(self) -> None:
        with self.lock:
            opened, self.opened = self.opened, []
            for each in opened:
                each.execute_wrappers[:] = [one for one in each.execute_wrappers if one != self.on_statement]
            connections.close(opened)

    def give_back(self, is_running: bool) -> None:
        """Ends the loan, in the tracer's thread. The tracer gets new connections in place of those still in use."""
        if not (is_running or self.unfinished):
            return
        with self.lock:
            self.is_abandoned = (is_running or self.is_busy()) and not self.has_ended
            if not self.is_abandoned:
                return self.close_opened()
            lent = {alias: connections.substitute(each) for alias, each in self.outside_transactions(self.lent)}
            connections.replace_all({**connections.of_thread(), **lent})

    def end(self) -> None:
        """In the thread of the queries, after the last one."""
        with self.lock:
            self.has_ended = True
            self.close_opened()
            if self.is_abandoned:
                connections.close(each for _, each in self.outside_transactions(self.connections))
        if self.slots:
            self.slots.release(self)

    def outside_transactions(self, some: Connections) -> list[tuple[str, Any]]:
        return [(alias, each) for alias, each in some.copy().items() if alias not in self.in_transaction]


@cache
def follow_connections() -> None:
    """Patches Django, so that the running session learns of each new connection, and can interrupt at each cursor."""
    from django.db.backends.base.base import BaseDatabaseWrapper

    original, original_connect = BaseDatabaseWrapper.cursor, BaseDatabaseWrapper.connect

    @wraps(original)
    def cursor(self: Any) -> Any:
        if session := getattr(RUNNING, "session", None):
            session.raise_if_interrupted()
        with preparing():
            return original(self)

    @wraps(original_connect)
    def connect(self: Any) -> None:
        if session := getattr(RUNNING, "session", None):
            session.before_connecting(self)
        with preparing():
            original_connect(self)

    BaseDatabaseWrapper.cursor, BaseDatabaseWrapper.connect = cursor, connect


@contextmanager
def preparing() -> Iterator[None]:
    """Marks statements that leave no state: a new connection repeats them, as django-tenants does for its schema."""
    outer, RUNNING.is_preparing = getattr(RUNNING, "is_preparing", False), True
    try:
        yield
    finally:
        RUNNING.is_preparing = outer
