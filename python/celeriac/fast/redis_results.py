"""Stores a result in one round trip, and counts it for its chord in the same one (`celery/backends/redis.py`).

Celery's backend makes the keys and the values. Whatever fails here, it does again in its own way.
"""

from __future__ import annotations

import re
import sys
from contextlib import suppress
from enum import Enum, auto
from typing import Any

import redis
from celery import states
from celery._state import _task_stack
from celery.backends.redis import RedisBackend
from celery.canvas import maybe_signature
from kombu.exceptions import EncodeError
from kombu.utils.encoding import bytes_to_str, str_to_bytes

from .. import versions
from ..compat.patch import Unavailable, replace, require_stock
from ..guards import drops, repeats
from ..guards.outage import OUTAGE
from . import sentry
from .local_lock import try_lock
from .path import FastPath
from .redis_script import Script, Unanswered

#: A value of more bytes stays out of Lua. Redis would copy it beyond `maxmemory`, and serve nobody else meanwhile.
LARGE = 1 << 20
#: How long Redis keeps a last part that nobody counts.
LAST_PART_SECONDS = 86400

#: The first key has the result. The arguments are its value, its lifetime, and whether it replaces an older value:
#: 0 for none, 1 for any, 2 for one that is plainly no success.
#: A part of a chord adds the keys of the parts, of their added number and of the size, and the part with its index.
#: The last part is not counted here: Celery does that, and sends the chord's body. A fifth key then gets the part.
#: The right to `STRLEN` is optional. Asking first keeps a denial out of the server's log.
STORE = Script(f"""
    local may = ARGV[3] ~= '1' and (not redis.acl_check_cmd or redis.acl_check_cmd('STRLEN', KEYS[1]))
    local length = may and tonumber(redis.pcall('STRLEN', KEYS[1]))
    if length and length > {LARGE} then return KEYS[1] .. 'l' end
    local old = ARGV[3] ~= '1' and length ~= 0 and redis.call('GET', KEYS[1])
    local is_plain = old and ARGV[3] == '2' and string.find(ARGV[1], 'SUCCESS', 1, true)
    if is_plain and not string.find(old, 'SUCCESS', 1, true) then old = false end
    if old and old ~= '' then return KEYS[1] .. 'o' .. old end
    if ARGV[2] == '0' then redis.call('SET', KEYS[1], ARGV[1]) else redis.call('SETEX', KEYS[1], ARGV[2], ARGV[1]) end
    redis.call('PUBLISH', KEYS[1], ARGV[1])
    if not KEYS[2] then return KEYS[1] .. 's' end
    local size, added = tonumber(redis.call('GET', KEYS[4])), tonumber(redis.call('GET', KEYS[3])) or 0
    if size and redis.call('ZCOUNT', KEYS[2], '-inf', '+inf') + 1 >= size + added then
        if KEYS[5] then redis.call('SETEX', KEYS[5], {LAST_PART_SECONDS}, ARGV[4]) end
        return KEYS[1] .. 's'
    end
    redis.call('ZADD', KEYS[2], ARGV[5], ARGV[4])
    if ARGV[2] ~= '0' then for index = 2, 4 do redis.call('EXPIRE', KEYS[index], ARGV[2]) end end
    return KEYS[1] .. 'c'
""")
#: Its third argument.
REPLACES_NOTHING, REPLACES_ANY, REPLACES_NO_SUCCESS = b"0", b"1", b"2"
#: The first byte of its reply.
OLDER, OLDER_IS_LARGE, STORED, COUNTED = b"o", b"l", b"s", b"c"
#: The id under which this process has stored a state last.
LAST_WRITTEN: list[Any] = [None]

#: What Redis says when it cannot write at the moment. Any other error means that it does not run the script.
TRANSIENT = re.compile("maxmemory|read.?only|busy|misconf|noreplicas|masterdown|moved|wrongtype", re.IGNORECASE)

#: The methods that the script bypasses: of the backend for a result, for a part of a chord, and of its client.
STORING = frozenset(("_get_task_meta_for", "_set", "_set_with_state", "ensure", "get", "set"))
COUNTING = frozenset(("_store_result", "on_chord_part_return", "store_result"))
CLIENT = frozenset(("execute_command", "get", "pipeline"))


class Outcome(Enum):
    NOT_STORED = auto()
    UNKNOWN = auto()
    STORED = auto()
    STORED_AND_COUNTED = auto()


def install(backend: Any, path: FastPath) -> None:
    if type(backend) is not RedisBackend:
        raise Unavailable(f"the result backend is {type(backend).__name__}")
    # Only an attribute that hides one of the class is a patch. Others are data, such as the serializer's `encoder`.
    require_stock(backend, *(name for name in vars(backend) if hasattr(RedisBackend, name)))
    for owner in RedisBackend.__mro__[:-1]:
        require_stock(owner)
    path.bypasses(redis.Redis, *CLIENT)
    path.bypasses(redis.client.Pipeline, "execute", "execute_command", "expire", "publish", "set", "setex", "zadd")
    path.bypasses(redis.ConnectionPool, "get_connection")

    def _store_result(
        self: Any, task_id: Any, result: Any, state: str, traceback: Any = None, request: Any = None, **kwargs: Any
    ) -> Any:
        LAST_WRITTEN[0] = task_id
        # A failure may have a lifetime of its own.
        if state != states.FAILURE and applies(self, path):
            outcome = store(self, path, task_id, (result, state, traceback, request))
            if outcome is Outcome.STORED:
                return result
        return original_store(self, task_id, result, state, traceback, request, **kwargs)

    def mark_as_done(
        self: Any, task_id: Any, result: Any, request: Any = None, store_result: bool = True, state: str = "SUCCESS"
    ) -> None:
        is_part = store_result and state == states.SUCCESS and getattr(request, "chord", None)
        may_finish = is_part and not OUTAGE.held.writes and applies(self, path)
        if not (may_finish and finish_part(self, path, task_id, result, request)):
            original_mark(self, task_id, result, request, store_result, state)

    original_store = replace(RedisBackend, _store_result)
    if not versions.IS_5_7:  # which counts by a script of its own
        original_mark = replace(RedisBackend, mark_as_done)
    path.bypasses(RedisBackend, *STORING, *COUNTING)


def applies(backend: Any, path: FastPath) -> bool:
    """Whether the script can run now. Sentry would attach the commands of Celery to a later error of the task."""
    if not is_stock(backend, path) or (path.is_watched and sentry.is_sending()):
        return False
    pool = backend.client.connection_pool
    if getattr(pool, "_available_connections", None) == []:
        # Celery reads and then writes, so the RETRY of a fresh process could replace the success of the next attempt.
        with suppress(redis.RedisError):
            pool.release(pool.get_connection() if redis.VERSION >= (5, 3) else pool.get_connection("EVAL"))
    return bool(getattr(pool, "_available_connections", None))


def is_stock(backend: Any, path: FastPath) -> bool:
    """Whether this is Celery's backend. A task may have a backend of its own."""
    if type(backend) is not RedisBackend or not path.runs():
        return False
    client = backend.client
    if type(client) is not redis.Redis or type(client.connection_pool) is not redis.ConnectionPool:
        path.switch_off("the result backend has a custom Redis client")
    elif not (vars(backend).keys().isdisjoint(STORING) and vars(client).keys().isdisjoint(CLIENT)):
        path.switch_off("an instance of the result backend is patched")
    elif "encoding" in client.connection_pool.connection_kwargs:
        path.switch_off("the URL of the result backend has an encoding")
    elif records_metrics():
        path.switch_off("redis-py records metrics")
    elif type(backend.expires or 0) is not int:
        path.switch_off("result_expires is not an integer")
    else:
        return True
    return False


def records_metrics() -> bool:
    """Newer versions of redis-py report their commands to OpenTelemetry without a patch."""
    providers = sys.modules.get("redis.observability.providers")
    return providers is not None and bool(providers.get_observability_instance().is_enabled())


def part_of(backend: Any, request: Any, value: Any) -> tuple[tuple[bytes, ...], tuple[bytes, bytes]] | None:
    """The script's further keys and arguments for a part of a chord, or `None` if Celery has to count it."""
    is_usual = request.id and request.group and type(request.group_index) is int and not request.ignore_result
    # A part that runs again may be the last one, and counted already.
    is_repeated = (request.delivery_info or {}).get("redelivered")
    if not is_usual or is_repeated or not backend._chord_zset or vars(backend).keys() & COUNTING:
        return None
    try:
        part = str_to_bytes(backend.encode([1, request.id, states.SUCCESS, value]))
    except EncodeError:
        return None
    keys = tuple(backend.get_key_for_group(request.group, suffix) for suffix in (".j", ".t", ".s"))
    return (keys, (part, b"%d" % request.group_index)) if len(part) <= LARGE else None


def finish_part(backend: Any, path: FastPath, task_id: Any, result: Any, request: Any) -> bool:
    """Stores and counts a part of a chord. Returns false if Celery has to do both."""
    value = backend.encode_result(result, states.SUCCESS)
    if (part := part_of(backend, request, value)) is None:
        return False
    outcome = store(backend, path, task_id, (value, states.SUCCESS, None, request), *part)
    if outcome in (Outcome.STORED, Outcome.STORED_AND_COUNTED):
        drops.note_stored()
    if outcome is Outcome.UNKNOWN:
        finish_unanswered_part(backend, request, result)
    elif outcome is Outcome.STORED:
        backend.on_chord_part_return(request, states.SUCCESS, result)
    return outcome is not Outcome.NOT_STORED


def finish_unanswered_part(backend: Any, request: Any, result: Any) -> None:
    def count() -> None:
        part = part_of(backend, request, backend.encode_result(result, states.SUCCESS))
        # Counted again beside the last part, it would send the body a second time.
        if part is None or backend.client.zscore(part[0][0], part[1][0]) is None:
            backend.on_chord_part_return(request, states.SUCCESS, result)

    backend.store_result(request.id, result, states.SUCCESS, request=request)
    OUTAGE.write(backend, count, None)


def last_part_key(backend: Any, request: Any) -> bytes:
    """The key that has a deferred last part while it is stored and not counted."""
    key: bytes = backend.get_key_for_group(request.group, f".last.{request.id}")
    return key


def awaits_part(backend: Any, request: Any) -> bool:
    """Whether the chord is open, and has not counted this part."""
    parts, size = (backend.get_key_for_group(request.group, suffix) for suffix in (".j", ".s"))
    with backend.client.pipeline() as pipeline:
        is_open, counted = pipeline.exists(size).zcount(parts, request.group_index, request.group_index).execute()
    return bool(is_open and not counted)


def complete_chord(backend: Any, request: Any, result: Any) -> bool:
    """Counts a deferred part if it is the last one. Returns false while the child or the main process is doing that."""
    due = last_part_key(backend, request)
    claim = due + b".claim"
    with try_lock(request.id) as is_locked:
        if not is_locked:
            return False
        with backend.client.pipeline() as pipeline:
            is_due, may_be_sent = pipeline.exists(due).exists(claim).execute()
        task = _task_stack.top
        # Only with these options does Celery repeat a part whose process has died, and so send the body again.
        if is_due and (not may_be_sent or (task.acks_late and task.reject_on_worker_lost)):
            if may_be_sent:
                repeats.mark_body(request, backend.app)
            count_last_part(backend, request, result, claim)
        backend.client.delete(due, claim)
    return True


def count_last_part(backend: Any, request: Any, result: Any, claim: bytes) -> None:
    """Sets `claim` just before it sends the body, so that an earlier error or kill leaves that to the next attempt."""
    request.chord = body = maybe_signature(request.chord, app=backend.app)
    send = body.apply_async

    def apply_async(*args: Any, **options: Any) -> Any:
        with suppress(redis.RedisError):  # Celery would fail the chord for it
            backend.client.set(claim, 1, ex=LAST_PART_SECONDS)
        return send(*args, **options)

    body.apply_async = apply_async
    try:
        backend.on_chord_part_return(request, states.SUCCESS, result)
    finally:
        del body.apply_async


def notice_refusal(path: FastPath, error: Exception) -> None:
    if not TRANSIENT.search(f"{type(error).__name__} {error}"):
        path.switch_off(f"Redis refuses the script: {error}")


def encoded(backend: Any, task_id: Any, facts: tuple[Any, str, Any, Any]) -> bytes | None:
    """The stored value. `facts` are the result, its state, the traceback and the request."""
    meta = backend._get_result_meta(*facts)
    meta["task_id"] = bytes_to_str(task_id)
    try:
        value: bytes = str_to_bytes(backend.encode(meta))
    except EncodeError:  # Celery raises it only if no success is stored
        return None
    return value if len(value) <= backend._MAX_STR_VALUE_SIZE else None


def store(
    backend: Any,
    path: FastPath,
    task_id: Any,
    facts: tuple[Any, str, Any, Any],
    chord_keys: tuple[bytes, ...] = (),
    part: tuple[bytes, ...] = (),
) -> Outcome:
    """As in Celery, a stored success stays."""
    if (value := encoded(backend, task_id, facts)) is None:
        return Outcome.NOT_STORED
    if len(value) > LARGE:
        # A part has not passed `store_result`, which retries.
        return Outcome.NOT_STORED if part else store_large(backend, task_id, value, facts[1])
    pool, keys = backend.client.connection_pool, [backend.get_key_for_task(task_id), *chord_keys]
    lifetime = b"%d" % (backend.expires or 0)
    try:
        reply = STORE.run(pool, keys, [value, lifetime, REPLACES_NOTHING, *part])
        if reply and reply[:1] == OLDER and backend.decode_result(reply[1:])["status"] != states.SUCCESS:
            reply = STORE.run(pool, keys, [value, lifetime, REPLACES_ANY, *part])
    except Unanswered:
        return Outcome.UNKNOWN
    except redis.ResponseError as error:
        notice_refusal(path, error)
        return Outcome.NOT_STORED
    if reply in (None, OLDER_IS_LARGE):
        return Outcome.NOT_STORED
    return Outcome.STORED_AND_COUNTED if reply == COUNTED else Outcome.STORED


def store_large(backend: Any, task_id: Any, value: bytes, state: str) -> Outcome:
    """The last steps of Celery's `_store_result`, which would encode the value again."""
    if backend._get_task_meta_for(task_id)["status"] != states.SUCCESS:
        backend._set_with_state(backend.get_key_for_task(task_id), value, state)
    return Outcome.STORED
