"""Keeps all checkpoints of a resumable task as one result, `ID.checkpoint`, so that a store cannot lose only some."""

from __future__ import annotations

import re
import sys
from typing import Any

from celery import states
from celery.app.task import Context
from celery.backends.base import Backend
from celery.exceptions import SoftTimeLimitExceeded
from kombu.exceptions import ContentDisallowed, DecodeError

from .record import VERSIONS, Record

SUFFIX, STATE = ".checkpoint", "CHECKPOINT"
FIELDS = {"call": str, "key": str, "handovers": int, "message": list, "steps": dict, "cursors": dict, "loops": dict}
#: Cosmos DB's backend only creates documents. Consul's silently fails to take a key from the session of the last write.
WRITE_ONCE = {"CosmosDBSQLBackend", "ConsulBackend"}
#: The least seconds for which a call's checkpoints wait for its next run. Memcached takes at most 30 days.
LIFETIME = 28 * 24 * 3600
SQLITE_IN_MEMORY = re.compile(r"sqlite(\+\w+)?://(/?(\?|$)|/(file:)?:memory:|.*[?&]mode=memory)")


def obstacle(backend: Any) -> str | None:
    """Why a backend cannot keep checkpoints."""
    classes = class_names(backend)
    if "DisabledBackend" in classes:
        return "no result_backend is set"
    if "RPCBackend" in classes:
        return "workers cannot read rpc://"
    if getattr(backend, "backend", None) == "memory" and not is_in_test(backend):
        return "cache+memory:// ends with its process"
    try:
        backend.decode(backend.encode({}))
    except ContentDisallowed:
        return "result_accept_content lacks the result_serializer"
    return None


def weakness(backend: Any) -> str | None:
    """What is wrong with a backend on which a task still gets to its end."""
    if reason := why_not_shared(backend):
        return f"other workers cannot read {reason}, so the task is never handed over, and a retry may start it over"
    name = type(backend).__name__
    if class_names(backend) & WRITE_ONCE:
        return f"{name} cannot overwrite a result, so a kill during the write of a checkpoint starts the task over"
    if not can_forget(backend):
        return f"{name} cannot forget a result, so each call leaves an empty one in place of its checkpoints"
    return None


def why_not_shared(backend: Any) -> str | None:
    """Names the store if other processes cannot read it. django-celery-results' `CacheBackend` uses Django's cache."""
    cache: set[str] = set()
    if "CacheBackend" in class_names(backend) and hasattr(backend, "cache_backend"):
        cache = class_names(backend.cache_backend)
        if "ConnectionProxy" in cache:
            cache = class_names(sys.modules["django.core.cache"].caches["default"])
    if "DummyCache" in cache:
        return "Django's dummy cache"
    if is_in_test(backend):
        return None
    if "LocMemCache" in cache:
        return "Django's cache in memory"
    return "an SQLite database in memory" if is_sqlite_in_memory(backend) else None


def is_sqlite_in_memory(backend: Any) -> bool:
    if hasattr(backend, "TaskModel") and (db := sys.modules.get("django.db")):
        # The app's router may need a task or a tenant, so all databases are checked. Only SQLite's have the
        # method `is_in_memory_db`, and `bool()` gives false for the others.
        return all(getattr(one, "is_in_memory_db", bool)() for one in db.connections.all())
    return bool(SQLITE_IN_MEMORY.match(str(getattr(backend, "url", ""))))


def is_in_test(backend: Any) -> bool:
    """Whether the broker ends with the process too."""
    return str(backend.app.conf.broker_url).startswith("memory")


def can_forget(backend: Any) -> bool:
    """Cassandra's backend cannot."""
    return any(getattr(type(backend), name, None) is not getattr(Backend, name) for name in ("forget", "_forget"))


def class_names(value: Any) -> set[str]:
    return {cls.__name__ for cls in type(value).__mro__}


class Store:
    #: Whether a run in another process can read it.
    is_shared = True

    def __init__(self, backend: Any) -> None:
        self.backend = backend
        self.is_shared = not why_not_shared(backend)

    def read(self, task_id: str) -> tuple[Record | None, bool]:
        """The record unless it is missing or unreadable, and whether its call has ended."""
        try:
            meta = self.backend.get_task_meta(task_id + SUFFIX, cache=False)
        except (ContentDisallowed, DecodeError, KeyError, TypeError) as error:
            if isinstance(error.__context__, SoftTimeLimitExceeded):  # kombu wraps what interrupts its decoding
                raise error.__context__ from None
            self.remove(task_id)  # Celery reads before each write, so an unreadable record would fail all writes
            return None, False
        record = meta.get("result")
        is_known = isinstance(record, dict) and record.get("version") in VERSIONS
        is_whole = is_known and all(isinstance(record.get(name), kind) for name, kind in FIELDS.items())
        return record if is_whole else None, meta["status"] == states.SUCCESS

    def write(self, task_id: str, record: Record, is_final: bool) -> None:
        """A final record is a SUCCESS: some stores expire only ready states, and the other ready ones need an error."""
        is_write_once = class_names(self.backend) & WRITE_ONCE
        if is_write_once and self.backend.get_task_meta(task_id + SUFFIX, cache=False)["status"] != states.PENDING:
            self.remove(task_id)
        # Without a request of its own, Celery would store the current task's children with the record.
        options: dict[str, Any] = {"request": Context()}
        # PostgreSQL keeps a checkpoint as long as its task, but sees only the tasks of its own queues.
        is_apart = hasattr(self.backend, "shares_broker") and not self.backend.shares_broker()
        if not is_final and is_apart and 0 < (self.backend.expires or 0) < LIFETIME:
            options["expires"] = LIFETIME
        self.backend.store_result(task_id + SUFFIX, record, states.SUCCESS if is_final else STATE, **options)
        if not is_final and hasattr(self.backend, "expire") and 0 < (self.backend.expires or 0) < LIFETIME:
            try:
                self.backend.expire(self.backend.get_key_for_task(task_id + SUFFIX), LIFETIME)
            except SoftTimeLimitExceeded:
                raise
            except Exception:  # the checkpoint is stored, with the lifetime of a result
                pass

    def success(self, task_id: str) -> dict[str, Any] | None:
        """The task's stored success, if no checkpoints are left. With any, the task itself may have set that state."""
        meta: dict[str, Any] = self.backend.get_task_meta(task_id, cache=False)
        return meta if meta["status"] == states.SUCCESS and not self.read(task_id)[0] else None

    def remove(self, task_id: str) -> None:
        if can_forget(self.backend):
            self.backend.forget(task_id + SUFFIX)
        else:
            self.write(task_id, {}, is_final=False)
