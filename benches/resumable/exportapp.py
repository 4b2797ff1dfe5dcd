"""A task with many items. As a program, it sends one, checks its work and prints the figures."""

from __future__ import annotations

import resource
import struct
import sys
import time
from collections.abc import Iterable
from pathlib import Path

from celery import Celery, chord

IS_RESUMABLE = "celeriac" in sys.modules
if IS_RESUMABLE:
    from celeriac import each

app = Celery("exportapp")
NOTE = struct.Struct("qd")


def items(count: int) -> Iterable[int]:
    if not IS_RESUMABLE:
        return range(count)
    loop: Iterable[int] = each("items", lambda after: range(0 if after is None else after + 1, count))
    return loop


@app.task(name="export", acks_late=True, reject_on_worker_lost=True, resumable=IS_RESUMABLE)
def export(count: int) -> int:
    with open("items", "ab", buffering=0) as notes:
        for item in items(count):
            time.sleep(0.0005)
            notes.write(NOTE.pack(item, time.monotonic()))
    return count


@app.task(name="total")
def total(counts: list[int]) -> int:
    return sum(counts)


@app.task(name="cost", resumable=True)
def cost(count: int) -> list[float]:
    def seconds(loop: Iterable[int]) -> float:
        since = time.perf_counter()
        for _ in loop:
            pass
        return time.perf_counter() - since

    added = seconds(items(count)) - seconds(range(count))
    return [added / count * 1e6, resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024]


def run_export(count: int) -> list[float]:
    since = time.monotonic()
    assert chord([export.s(count), export.s(0)], total.s())().get() == count
    seconds, notes = time.monotonic() - since, list(NOTE.iter_unpack(Path("items").read_bytes()))
    finished: dict[int, float] = {}
    last, repeated = -1, 0.0
    for item, moment in notes:
        if item <= last:
            repeated = max(repeated, finished[last] - finished[item])
        last, finished[item] = item, moment
    assert len(finished) == count
    return [len(notes), repeated, seconds]


if __name__ == "__main__":
    print(run_export(int(sys.argv[2])) if sys.argv[1] == "export" else cost.delay(int(sys.argv[2])).get())
