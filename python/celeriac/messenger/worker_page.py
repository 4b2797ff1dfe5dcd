"""A few numbers that all processes of a worker share with the messenger (`crates/python/src/host/worker_page.rs`).

Nothing locks them. Times are in nanoseconds of the monotonic clock.
"""

from __future__ import annotations

import mmap
from time import monotonic_ns
from typing import Any
from zlib import crc32

from .. import wire

SIZE = 4096
#: The indexes of the fields follow. This one has the time of the last sign of a failover (`guards/failover.py`).
DOUBTED = 0
#: For the health checks: how many results in a row were dropped because the store failed, the time of the last drop,
#: a hash of its task's id, and since when the store has been refusing results, as opposed to being away.
DROPS, DROPPED, DROPPED_TASK, REFUSED = 1, 2, 3, 4
#: Whether the store has taken any result of this worker.
HAS_STORED = 5

#: The fields. Until `adopt`, they are private to this process.
fields = memoryview(bytearray(SIZE)).cast("Q")
#: For children that do not inherit the mapping.
descriptor: int | None = None


def adopt(fd: int) -> None:
    """A later worker of the same process replaces the page."""
    global fields, descriptor
    if descriptor is not None:
        wire.close(descriptor)
    fields, descriptor = memoryview(mmap.mmap(fd, SIZE)).cast("Q"), fd


def note_stored() -> None:
    fields[DROPS], fields[HAS_STORED] = 0, 1


def note_drop(task_id: Any, is_refusal: bool) -> None:
    """Counts a dropped result, once for each task although Celery makes three attempts.

    Lasting refusals make the health check ask for a restart, but only if this worker has stored a result before.
    Otherwise a new worker would be refused too.
    """
    now, task = monotonic_ns(), crc32(ascii(task_id).encode())
    if not (is_refusal and fields[HAS_STORED]):
        fields[REFUSED] = 0
    elif not (fields[DROPS] and fields[REFUSED]):  # the first refusal of a series
        fields[REFUSED] = now
    is_new = not fields[DROPS] or fields[DROPPED_TASK] != task
    fields[DROPPED], fields[DROPPED_TASK] = now, task
    fields[DROPS] += is_new
