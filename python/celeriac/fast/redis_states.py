"""Stores the state of a task in one round trip, where Celery reads and then writes (`celery/backends/redis.py`).

A Lua script (`redis_script.py`) does both. Whatever fails here, Celery does again in its own way.
`path.bypasses` names skipped functions: a patch of one turns the path off, but Sentry's only sets `is_watched`.
"""

from __future__ import annotations

import re
import sys
from contextlib import suppress
from typing import Any

import redis
from celery.app.utils import Settings
from celery.backends import base
from celery.backends.redis import RedisBackend
from celery.states import FAILURE, READY_STATES, SUCCESS

from ..compat.patch import Unavailable, replace, require_stock
from ..guards import retries
from ..redis.backend import Backend as ClusterBackend
from ..redis.client import Client as ClusterClient
from . import redis_script, redis_values, sentry
from .path import FastPath
from .redis_script import LARGE, NO_PART, OLDER, REPLACES_NOTHING, STORED, Part

#: The methods of the backend and of its client that the script bypasses.
BACKEND = frozenset(("_get_task_meta_for", "_set_with_state", "get", "set", "_set", "ensure", *redis_values.BYPASSED))
CLIENT = frozenset(("execute_command", "get", "pipeline"))
#: What Redis says when it cannot write at the moment. Any other error means that it does not run the script.
TRANSIENT = re.compile(
    r"maxmemory|read.?only|busy|misconf|noreplicas|masterdown|wrongtype"
    r"|moved|\bask|tryagain|clusterdown|non local key|being migrated",
    re.IGNORECASE,
)
#: Each backend that the script can serve, with the class of its client.
CLIENTS = {RedisBackend: redis.Redis, ClusterBackend: ClusterClient}

#: The id under which this process has stored a state last. `deferral_rules.py` reads it.
last_written: Any = None


def install(backend: Any, path: FastPath) -> None:
    if type(backend) not in CLIENTS:
        raise Unavailable(f"the result backend is {type(backend).__name__}")
    # Only an attribute that hides one of the class is a patch. Others are data, such as the serializer's `encoder`.
    require_stock(backend, *(name for name in vars(backend) if hasattr(RedisBackend, name)))
    for owner in type(backend).__mro__[:-1]:
        require_stock(owner)
    path.bypasses(base, "dumps")
    path.bypasses(Settings, "find_value_for_key")
    path.bypasses(redis.Redis, *CLIENT)
    path.bypasses(redis.client.Pipeline, "execute", "execute_command", "expire", "publish", "set", "setex", "zadd")
    path.bypasses(redis.ConnectionPool, "get_connection")
    path.bypasses(redis.Connection, "read_response")

    def _store_result(
        self: Any, task_id: Any, result: Any, state: str, traceback: Any = None, request: Any = None, **kwargs: Any
    ) -> Any:
        """The option `encoded` is a list with the value if the caller has encoded it. The first attempt empties it."""
        global last_written
        last_written = task_id
        value = encoded.pop() if (encoded := kwargs.pop("encoded", None)) else None
        # A failure may have a lifetime of its own.
        if state != FAILURE and may_use_script(self, path) and has_connection(self.client.connection_pool):
            value = value or redis_values.of_state(self, task_id, result, state, traceback, request)
            if value and LARGE < len(value) <= self._MAX_STR_VALUE_SIZE:
                store_large(self, task_id, value, state)
                return result
            if value and len(value) <= LARGE and store(self, path, task_id, value, state) == STORED:
                return result
        return original(self, task_id, result, state, traceback, request, **kwargs)

    original = replace(RedisBackend, _store_result)
    path.bypasses(RedisBackend, *BACKEND)


def may_use_script(backend: Any, path: FastPath) -> bool:
    """Whether the script may replace Celery's commands. Sentry records these, to attach them to later errors."""
    return is_stock(backend, path) and not (path.is_watched and sentry.is_sending())


def is_stock(backend: Any, path: FastPath) -> bool:
    """Whether this backend object is Celery's, unchanged. Each thread has one, and a task may have its own."""
    if type(backend) not in CLIENTS or not path.runs():
        return False
    client, metrics = backend.client, sys.modules.get("redis.observability.providers")
    if type(client) is not CLIENTS[type(backend)] or type(client.connection_pool) is not redis.ConnectionPool:
        path.switch_off("the result backend has a custom Redis client")
    elif not (BACKEND.isdisjoint(backend.__dict__) and CLIENT.isdisjoint(client.__dict__)):
        path.switch_off("an instance of the result backend is patched")
    elif "encoding" in client.connection_pool.connection_kwargs:
        path.switch_off("the URL of the result backend has an encoding")
    elif metrics and metrics.get_observability_instance().is_enabled():  # metrics involve no patch
        path.switch_off("redis-py records metrics")
    elif type(backend.expires or 0) is not int:
        path.switch_off("result_expires is not an integer")
    else:
        return True
    return False


def has_connection(pool: Any) -> bool:
    """Whether a connection is idle. It opens one if needed, so that a fresh process uses the script too.

    Celery's separate read and write could replace the success of a task's next attempt by this attempt's `RETRY`.
    """
    if not pool._available_connections:
        with suppress(redis.RedisError):
            pool.release(pool.get_connection() if redis.VERSION >= (5, 3) else pool.get_connection("EVAL"))
    return bool(pool._available_connections)


def store(backend: Any, path: FastPath, task_id: Any, value: bytes, state: str, part: Part = NO_PART) -> bytes | None:
    """Runs the script, and again to replace an older state. A success that stays, as in Celery, counts as stored."""
    # `part` has the script count the result for its chord.
    # The outcome `OLDER` is one byte, followed by the stored value. The next write may replace exactly that value.
    replaces = REPLACES_NOTHING
    while (outcome := write(backend, path, task_id, value, replaces, part)) and outcome.startswith(OLDER):
        older = backend.decode_result(replaces := outcome[1:])["status"]
        # The retry of a task may end before its `RETRY` is stored, and its outcome stays too.
        if older == SUCCESS or (older in READY_STATES and retries.may_be_outdated(state)):
            return STORED
    return outcome


def write(
    backend: Any, path: FastPath, task_id: Any, value: bytes, replaces: bytes, part: Part = NO_PART
) -> bytes | None:
    """Runs the script once. Returns its outcome, or `None` if it has not run."""
    global last_written
    last_written, key = task_id, redis_values.key_of(backend, task_id)
    command = redis_script.command(key, value, backend.expires, replaces, part)
    try:
        return redis_script.run(backend.client.connection_pool, command, key)
    except redis.ResponseError as error:
        notice_refusal(path, error)
        return None


def store_large(backend: Any, task_id: Any, value: bytes, state: str) -> None:
    """The last steps of Celery's `_store_result`, which would encode the value again."""
    if backend._get_task_meta_for(task_id)["status"] != SUCCESS:
        backend._set_with_state(redis_values.key_of(backend, task_id), value, state)


def notice_refusal(path: FastPath, error: Exception) -> None:
    if not TRANSIENT.search(f"{type(error).__name__} {error}"):
        path.switch_off(f"Redis refuses the script: {error}")
