"""Moves `memory://` and `cache+memory://` into an SQLite file, which the messenger and a pool's processes can reach.

kombu's and Celery's classes change in place, so connections that exist follow. `crates/sqlite/src/schema.rs` has the
tables. kombu's own transport for them needs SQLAlchemy, and has neither events nor remote control.
"""

from __future__ import annotations

import atexit
import os
import pickle
import shutil
import sqlite3
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from functools import cache
from pathlib import Path
from queue import Empty
from threading import RLock
from typing import Any

from celery.backends import cache as cache_backend
from kombu.transport import memory
from kombu.utils.json import dumps, loads

from ..compat.brokers import described
from ..compat.patch import copy_members
from ..messenger.program import find_program

QUEUE = "(SELECT id FROM kombu_queue WHERE name = ?)"
WAITING = f"FROM kombu_message WHERE queue_id = {QUEUE} AND visible = 1"

# An open SQLite connection must not pass through a fork.
_lock: Any = RLock()
os.register_at_fork(before=_lock.acquire, after_in_parent=_lock.release, after_in_child=_lock.release)


@cache
def root() -> Path:
    """Holds the folder of this process, and those of its later forks, which end without `atexit`."""
    path, pid = Path(tempfile.mkdtemp(prefix="celeriac-tests-")), os.getpid()
    atexit.register(lambda: shutil.rmtree(path, ignore_errors=True) if os.getpid() == pid else None)
    return path


@cache
def folder() -> Path:
    path = Path(tempfile.mkdtemp(dir=root()))
    # Any command creates the tables.
    command = [find_program(), "-b", f"sqlite:///{path}/broker.db", "list", "bindings"]
    # A test may have mocked `subprocess`.
    quiet = [(os.POSIX_SPAWN_OPEN, 1, os.devnull, os.O_WRONLY, 0)]
    if os.waitpid(os.posix_spawnp(command[0], command, {}, file_actions=quiet), 0)[1]:  # its exit status
        raise RuntimeError(f"{command[0]} has not created the broker's file")
    return path


@contextmanager
def transaction() -> Iterator[sqlite3.Connection]:
    with _lock, closing(sqlite3.connect(folder() / "broker.db", timeout=60, isolation_level=None)) as db, db:
        db.execute("PRAGMA synchronous = OFF")
        db.execute("BEGIN IMMEDIATE")
        yield db


def query(sql: str, *values: Any) -> list[Any]:
    with transaction() as db:
        return db.execute(sql, values).fetchall()


class Channel:
    """The methods that replace those of `kombu.transport.memory.Channel`."""

    def _has_queue(self, queue: str, **_: Any) -> bool:
        return query(f"SELECT {QUEUE}", queue)[0][0] is not None

    def _new_queue(self, queue: str, **_: Any) -> None:
        query("INSERT OR IGNORE INTO kombu_queue (name) VALUES (?)", queue)

    def _queue_bind(self, exchange: str, routing_key: str, pattern: Any, queue: str) -> None:
        query(f"INSERT OR IGNORE INTO celeriac_binding VALUES (?, ?, {QUEUE})", exchange, routing_key or "", queue)

    def get_table(self: Any, exchange: str) -> list[Any]:
        sql = "SELECT name, routing_key FROM celeriac_binding JOIN kombu_queue ON id = queue_id WHERE exchange = ?"
        return [self.typeof(exchange).prepare_bind(queue, exchange, key, None) for queue, key in query(sql, exchange)]

    def queue_unbind(self: Any, queue: str, exchange: str = "", routing_key: str = "", *_: Any, **__: Any) -> None:
        self.state.binding_delete(queue, exchange, routing_key)
        sql = f"DELETE FROM celeriac_binding WHERE exchange = ? AND routing_key = ? AND queue_id = {QUEUE}"
        query(sql, exchange, routing_key or "", queue)

    def _put(self, queue: str, message: Any, **_: Any) -> None:
        self._new_queue(queue)
        sql = f"INSERT INTO kombu_message (visible, version, payload, queue_id) VALUES (1, 1, ?, {QUEUE})"
        query(sql, dumps(message), queue)

    def _put_fanout(self: Any, exchange: str, message: Any, routing_key: Any = None, **_: Any) -> None:
        for queue in self._lookup(exchange, routing_key):
            self._put(queue, message)

    def _get(self, queue: str, timeout: Any = None) -> Any:
        with transaction() as db:
            if not (row := db.execute(f"SELECT id, payload {WAITING} ORDER BY id LIMIT 1", [queue]).fetchone()):
                raise Empty
            db.execute("DELETE FROM kombu_message WHERE id = ?", row[:1])
        return loads(row[1])

    def _size(self, queue: str) -> Any:
        return query(f"SELECT count(*) {WAITING}", queue)[0][0]

    def _purge(self, queue: str) -> int:
        with transaction() as db:
            return db.execute(f"DELETE {WAITING}", [queue]).rowcount

    def _delete(self, queue: str, *_: Any, **__: Any) -> None:
        query(f"DELETE FROM celeriac_binding WHERE queue_id = {QUEUE}", queue)
        self._purge(queue)


class CacheClient:
    """The methods that replace those of `celery.backends.cache.DummyClient`."""

    def get(self, key: Any, *_: Any, **__: Any) -> Any:
        return next((pickle.loads(value) for (value,) in query("SELECT value FROM cache WHERE key = ?", key)), None)

    def get_multi(self, keys: Any) -> dict[Any, Any]:
        return {key: value for key in keys if (value := self.get(key)) is not None}

    def set(self, key: Any, value: Any, *_: Any, **__: Any) -> None:
        query("REPLACE INTO cache VALUES (?, ?)", key, pickle.dumps(value))

    def delete(self, key: Any, *_: Any, **__: Any) -> None:
        query("DELETE FROM cache WHERE key = ?", key)

    def incr(self, key: Any, delta: int = 1) -> int:
        with transaction() as db:
            if not (row := db.execute("SELECT value FROM cache WHERE key = ?", [key]).fetchone()):
                raise KeyError(key)
            count = int(pickle.loads(row[0])) + delta
            db.execute("REPLACE INTO cache VALUES (?, ?)", [key, pickle.dumps(count)])
        return count


def share(worker: Any) -> None:
    """Moves the broker and the results into the file, if they are in memory and another process needs them."""
    if described(worker._conninfo).is_in_memory:
        share_broker()
        # The messenger declares them in the file, but kombu routes by the exchanges that it knows.
        with worker.app.connection_for_read() as connection:
            for queue in worker.app.amqp.queues.consume_from.values():
                queue.declare(channel=connection.default_channel)
    if worker.runner.name == "prefork" and getattr(worker.app.backend, "Client", None) is cache_backend.DummyClient:
        share_results()


@cache
def share_broker() -> None:
    channel = Channel()
    for name, queue in memory.Channel.queues.items():
        channel._new_queue(name)
        for message in queue.queue:
            channel._put(name, message)
    for name, exchange, routing_key in memory.Transport.global_state.bindings:
        channel._queue_bind(exchange, routing_key, None, name)
    copy_members(Channel, memory.Channel)
    memory.Transport.polling_interval = 0.01


@cache
def share_results() -> None:
    query("CREATE TABLE IF NOT EXISTS cache (key PRIMARY KEY, value)")
    for key, value in cache_backend._DUMMY_CLIENT_CACHE.items():
        CacheClient().set(key, value)
    copy_members(CacheClient, cache_backend.DummyClient)


def replace_in(report: Any) -> None:
    """Replaces the URLs in memory by those of the files, in the messenger's report, and adds a limit store."""
    in_memory = [one for one in report["connection"].values() if one["url"].startswith("memory:")]
    for connection in in_memory:
        connection["url"] = f"sqlite:///{folder()}/broker.db"
    limits = report["conf"]["celeriac_limits_url"]
    if (in_memory and limits is None) or str(limits).startswith("memory:"):
        report["conf"]["celeriac_limits_url"] = f"sqlite:///{folder()}/limits.db"


def forget_tasks() -> None:
    """Deletes the messages that a worker has taken, as Celery's would lose them, so none reaches a later test."""
    if not folder.cache_info().currsize:  # no file has been created
        return
    query("DELETE FROM kombu_message WHERE id IN (SELECT id FROM celeriac_message WHERE deliveries > 0)")
    # The queues `celeriac.recovery.*` are the recovery log, in which workers record their running tasks.
    query("DELETE FROM kombu_message WHERE queue_id IN (SELECT id FROM kombu_queue WHERE name LIKE 'celeriac.rec%')")
    # The next test may declare its queues with other arguments.
    for table in ("celeriac_message", "celeriac_queue", "celeriac_exchange"):
        query(f"DELETE FROM {table}")
    for file in folder().glob("limits.db*"):
        file.unlink()
