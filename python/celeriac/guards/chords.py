"""Makes a part of a chord count once, even if it ends twice, as after a redelivery. Each store needs another guard.

`guard_redis`: before 5.7, Celery would call the body with results missing (`celery/backends/redis.py`). A second,
different result of one part counts for a part that still runs. And a repeated part that ends together with the last one
reads the results after that one has deleted them.

`claims.py`: Celery 5.7 counts a part once itself, but loses the body if the last part is killed.

`guard_counter`, `guard_django`: a counter reaches its end too early if a worker finishes a part that another has failed
as lost. With django-celery-results, any part that is delivered twice has that effect, and the body is never called. It
also deletes its counter before it sends the body, so a kill in between loses the chord.

`end` is the part's `Ending` (`ending.py`). `end.confirm()` keeps the messages that RabbitMQ does not confirm, and
`end.is_repeated` says that this call retries a kept write.
`mark_body` marks the chord's body as a possible copy, because an earlier run of the part may have sent it.
"""

from __future__ import annotations

import sys
from contextlib import suppress
from typing import Any

from celery import states
from celery._state import _task_stack
from celery.canvas import maybe_signature
from celery.exceptions import TimeLimitExceeded, WorkerLostError
from kombu.utils.encoding import str_to_bytes

from .. import versions
from ..compat import installed
from ..compat.patch import replace_once
from ..compat.policy import Policy
from ..compat.private_names import CHORD_GUARD
from ..compat.requests import is_random
from . import claims, ending
from .claims import has_returned
from .repeats import mark_body

counts_once = False


def install(backend: Any) -> None:
    """The guards do nothing until `follow` has turned them on."""
    redis = sys.modules.get("celery.backends.redis")
    if redis and isinstance(backend, redis.RedisBackend):
        (claims.guard if versions.IS_5_7 else guard_redis)(redis.RedisBackend)
    elif getattr(backend, "implements_incr", False) or hasattr(backend, "TaskModel"):
        for name, position in (("mark_as_done", 2), ("mark_as_failure", 3)):
            guard_counter(type(backend), name, position)
        django = sys.modules.get("django_celery_results.backends.database")
        if django and isinstance(backend, django.DatabaseBackend) and hasattr(django, "trigger_callback"):
            guard_django(django)


def follow(rules: Policy) -> None:
    """Turns each guard on if a cure can make a part end twice, or run again while its claim lasts."""
    global counts_once
    counts_once = (rules.skips_repeats or rules.recovers) and not installed.lacks(CHORD_GUARD)
    claims.is_on = rules.returns_early or rules.recovers


def guard_counter(cls: type, name: str, position: int) -> None:
    """Does not count a part again that is stored as lost. `position` is the request's index among the arguments."""

    def method(backend: Any, *args: Any, **kwargs: Any) -> Any:
        request: Any = args[position] if len(args) > position else kwargs.get("request")
        is_running_part = getattr(request, "chord", None) and _task_stack.top is not None
        if counts_once and is_running_part and is_lost(backend, request.id):
            request.chord = None
        return original(backend, *args, **kwargs)

    method.__name__ = name
    original = replace_once(cls, method)


def is_lost(backend: Any, task_id: str) -> bool:
    try:
        # Only a random UUID is never reused. Under any other id, the stored state may be of an earlier call.
        return is_random(task_id) and isinstance(
            backend.get_task_meta(task_id, cache=False).get("result"), WorkerLostError
        )
    except Exception:  # storing the outcome gets the same error, and handles it
        return False


def guard_django(module: Any) -> None:
    """A counter at zero means that the last part is sending the body, or has died while it did."""
    from django.db import router, transaction

    model = module.ChordCounter

    def on_chord_part_return(self: Any, request: Any, state: str, result: Any, **kwargs: Any) -> Any:
        if not (counts_once and request.id and request.group):
            return original(self, request, state, result, **kwargs)
        with transaction.atomic(using=router.db_for_write(model)):
            counter = model.objects.select_for_update().filter(group_id=request.group).first()
            was_claimed = counter is not None and counter.count <= 0
            if counter is not None and not was_claimed:
                # Before the counter reaches zero, the parts without a result are counted, in case one came twice.
                members = counter.group_result(app=self.app) if counter.count == 1 else ()
                counter.count = counter.count - 1 or sum(not member.ready() for member in members)
                counter.save(update_fields=["count"])
        if counter is None:
            return original(self, request, state, result, **kwargs)
        end = ending.current()
        # Only the last part sends the body, or a rerun that finds the counter at zero.
        if counter.count > 0 or (was_claimed and not (has_returned(request, result) or (end and end.is_repeated))):
            return None
        if was_claimed:
            mark_body(request, self.app)
        body = maybe_signature(request.chord, app=self.app)
        module.trigger_callback(app=self.app, callback=body, group_result=counter.group_result(app=self.app))
        if end:
            end.confirm()
        with suppress(Exception):  # an error would have the body sent again
            counter.delete()
        return None

    original = replace_once(module.DatabaseBackend, on_chord_part_return)


def guard_redis(cls: type) -> None:
    def on_chord_part_return(self: Any, request: Any, state: str, result: Any, *args: Any, **kwargs: Any) -> Any:
        if not counts_once:
            return original(self, request, state, result, *args, **kwargs)
        if not (request.id and request.group):
            return None
        is_killed = isinstance(result, (WorkerLostError, TimeLimitExceeded))
        if is_killed and self._chord_zset and is_counted_as_success(self, request):
            # The body may be on its way, so it must neither fail nor be sent again.
            return None
        if self._chord_zset and not completes(self, request, state, result):
            return None
        chord, size_key = request.chord, self.get_key_for_group(request.group, ".s")
        request.chord = body = maybe_signature(chord, app=self.app)
        send = body.delay

        def delay(results: Any) -> None:
            # The size is deleted together with the results. While it exists, they were all there when they were read.
            if self.client.get(size_key):
                send(results)
            body.is_sent = True

        body.delay = delay
        try:
            return original(self, request, state, result, *args, **kwargs)
        finally:
            del body.delay
            request.chord = chord

    def chord_error_from_stack(self: Any, callback: Any, *args: Any, **kwargs: Any) -> Any:
        """Celery fails a body that it has sent if it cannot delete the parts afterwards."""
        return None if getattr(callback, "is_sent", False) else original_error(self, callback, *args, **kwargs)

    original_error = replace_once(cls, chord_error_from_stack)
    original = replace_once(cls, on_chord_part_return)


def index_of(request: Any) -> float:
    return float("inf") if request.group_index is None else request.group_index


def is_counted_as_success(backend: Any, request: Any) -> bool:
    """Whether the chord's sorted set of finished parts (the key `.j`) has a success of this part."""
    key, index = backend.get_key_for_group(request.group, ".j"), index_of(request)
    parts = map(backend.decode, backend.client.zrangebyscore(key, index, index))
    return any((task_id, state) == (request.id, states.SUCCESS) for _, task_id, state, _ in parts)


def completes(backend: Any, request: Any, state: str, result: Any) -> bool:
    """Counts a part as Celery does. If it seems to be the last one, deletes repeated parts and counts again."""
    # Celery's keys of a chord: its finished parts, the number of parts added later, and its size.
    keys = parts, added, size = [backend.get_key_for_group(request.group, suffix) for suffix in (".j", ".t", ".s")]
    # Celery's entry of a finished part. Its score in the sorted set is the part's index.
    own = str_to_bytes(backend.encode([1, request.id, state, backend.encode_result(result, state)]))
    index = index_of(request)
    with backend.client.pipeline() as pipeline:
        pipeline.zadd(parts, {own: index}).zcount(parts, "-inf", "+inf").get(added).get(size)
        for key in keys if backend.expires else ():
            pipeline.expire(key, backend.expires)
        _, count, more, total = pipeline.execute()[:4]
    if not total or count < int(total) + int(more or 0):
        return False
    seen, repeated = {(request.id, index)}, []
    for part, score in backend.client.zrange(parts, 0, -1, withscores=True):
        identity = backend.decode(part)[1], score
        if identity in seen and part != own:
            repeated.append(part)
        seen.add(identity)
    if repeated:
        backend.client.zrem(parts, *repeated)
    return len(seen) >= int(total) + int(more or 0)
