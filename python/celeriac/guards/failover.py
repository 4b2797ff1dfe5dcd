"""Replaces the connections of redis-py to a primary that has become a replica, as a restart of the worker would.

A hosted Redis keeps them open, and redis-py never leaves one that answers. After a sign of a failover, each connection
of the worker therefore asks for its server's role when it next leaves its pool. The signs are a replica's refusal in
any process, and a reconnect of the messenger. Only the latter can precede a `PUBLISH`, which a replica takes silently.
"""

from __future__ import annotations

from contextlib import suppress
from functools import cache, wraps
from time import monotonic_ns
from typing import Any

import redis
import redis.asyncio
from kombu.utils.encoding import bytes_to_str

from ..compat.patch import replace
from ..messenger import worker_page
from ..messenger.worker_page import DOUBTED
from .reachability import is_from_replica, is_moved

#: The commands that tell a server's role. Every user may send `HELLO`, since Redis 6.2. `ROLE` is often denied.
QUESTIONS = ("HELLO", "ROLE")
#: The page's field `DOUBTED` has the time of the last sign of a failover. A connection's attribute `ANSWERED` has the
#: time for which it was last checked, or `REFUSED` if it must reconnect without a check.
ANSWERED, REFUSED = "celeriac_answered", -1


@cache
def install() -> None:
    for module, guard_pool in ((redis, guard_blocking_pool), (redis.asyncio, guard_async_pool)):
        for pool in (module.ConnectionPool, module.BlockingConnectionPool):
            if "make_connection" in vars(pool):
                trust_new_connections(pool)
            guard_pool(pool)

    def read_response(connection: Any, *args: Any, **options: Any) -> Any:
        try:
            return read(connection, *args, **options)
        except redis.ResponseError as error:
            notice(connection, error)
            raise

    read, read_async = replace(redis.Connection, read_response), redis.asyncio.Connection.read_response

    @wraps(read_async)
    async def read_response_async(connection: Any, *args: Any, **options: Any) -> Any:
        try:
            return await read_async(connection, *args, **options)
        except redis.ResponseError as error:
            notice(connection, error)
            raise

    redis.asyncio.Connection.read_response = read_response_async


def notice(connection: Any, error: Exception) -> None:
    """Marks a connection that a replica has refused. It stays open for now, because a pipeline has replies to read."""
    if is_from_replica(error):
        setattr(connection, ANSWERED, REFUSED)
        worker_page.fields[DOUBTED] = monotonic_ns()
    elif is_moved(error) and not is_of_cluster_client(connection):
        # A node that lacks only some keys says so again and again, so the other connections are not asked.
        setattr(connection, ANSWERED, REFUSED)


def is_of_cluster_client(connection: Any) -> bool:
    """A cluster client follows `MOVED` itself. That of `redis.asyncio` needs no check, since it has no such pool."""
    client = getattr(getattr(connection, "redis_connect_func", None), "__self__", None)
    return isinstance(client, redis.RedisCluster)


def trust_new_connections(cls: Any) -> None:
    def make_connection(pool: Any, *args: Any, **options: Any) -> Any:
        connection = original(pool, *args, **options)
        setattr(connection, ANSWERED, worker_page.fields[DOUBTED])
        return connection

    original = replace(cls, make_connection)


def guard_blocking_pool(cls: Any) -> None:
    def get_connection(pool: Any, *args: Any, **options: Any) -> Any:
        connection = original(pool, *args, **options)
        if (answered := getattr(connection, ANSWERED, 0)) != (doubt := worker_page.fields[DOUBTED]):
            try:
                if answered == REFUSED or is_stale(connection):
                    connection.disconnect()
                    connection.connect()
            except BaseException:  # a time limit too: the next command must not get the reply
                connection.disconnect()
                pool.release(connection)
                raise
            setattr(connection, ANSWERED, doubt)
        return connection

    original = replace(cls, get_connection)


def guard_async_pool(cls: Any) -> None:
    original = cls.get_connection

    @wraps(original)
    async def get_connection(pool: Any, *args: Any, **options: Any) -> Any:
        connection = await original(pool, *args, **options)
        if (answered := getattr(connection, ANSWERED, 0)) != (doubt := worker_page.fields[DOUBTED]):
            try:
                if answered == REFUSED or await is_stale_async(connection):
                    await connection.disconnect()
                    await connection.connect()
            except BaseException:
                await connection.disconnect(nowait=True)
                await pool.release(connection)
                raise
            setattr(connection, ANSWERED, doubt)
        return connection

    cls.get_connection = get_connection


def is_stale(connection: Any) -> bool:
    """Whether the server is a replica or gone. If it tells no role, the connection stays: a new login might fail."""
    try:
        for question in QUESTIONS:
            with suppress(redis.ResponseError):
                connection.send_command(question)
                return names_replica(connection.read_response())
    except (redis.ConnectionError, redis.TimeoutError):
        return True
    return False


async def is_stale_async(connection: Any) -> bool:
    try:
        for question in QUESTIONS:
            with suppress(redis.ResponseError):
                await connection.send_command(question)
                return names_replica(await connection.read_response())
    except (redis.ConnectionError, redis.TimeoutError):
        return True
    return False


def names_replica(reply: Any) -> bool:
    words = list(reply.values()) if isinstance(reply, dict) else reply
    return isinstance(words, list) and any(bytes_to_str(word) in ("replica", "slave") for word in words)
