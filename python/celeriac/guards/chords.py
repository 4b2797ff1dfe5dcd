"""Keeps Celery before 5.7 from calling the body of a chord on Redis with results missing (`celery/backends/redis.py`).

That takes a part which ends twice. With another result it counts twice, and stands in for a part that still runs.
Beside the last part, it reads the results after that one has deleted them.
"""

from __future__ import annotations

import sys
from typing import Any

from celery.canvas import maybe_signature
from kombu.utils.encoding import str_to_bytes

from .. import versions
from ..fast.path import replace

_is_installed = False


def install(backend: Any) -> None:
    global _is_installed
    redis = sys.modules.get("celery.backends.redis")
    if _is_installed or versions.IS_5_7 or not redis or not isinstance(backend, redis.RedisBackend):
        return
    _is_installed = True

    def on_chord_part_return(self: Any, request: Any, state: str, result: Any, *args: Any, **kwargs: Any) -> Any:
        if not (request.id and request.group) or (self._chord_zset and not completes(self, request, state, result)):
            return None
        chord, size_key = request.chord, self.get_key_for_group(request.group, ".s")
        request.chord = body = maybe_signature(chord, app=self.app)
        send = body.delay
        # The size is deleted together with the results. While it exists, they were all there when they were read.
        body.delay = lambda results: send(results) if self.client.get(size_key) else None
        try:
            return original(self, request, state, result, *args, **kwargs)
        finally:
            del body.delay
            request.chord = chord

    original = replace(redis.RedisBackend, on_chord_part_return)


def completes(backend: Any, request: Any, state: str, result: Any) -> bool:
    """Counts a part as Celery does. If it seems to be the last one, deletes repeated parts and counts again."""
    keys = parts, added, size = [backend.get_key_for_group(request.group, suffix) for suffix in (".j", ".t", ".s")]
    own = str_to_bytes(backend.encode([1, request.id, state, backend.encode_result(result, state)]))
    index = float("inf") if request.group_index is None else request.group_index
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
