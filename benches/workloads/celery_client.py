"""`send SHAPE COUNT` and `pace COUNT` send tasks. `round-trip QUEUE...` and `floor COUNT LEVEL` print microseconds."""

import logging
import random
import statistics
import sys
import tempfile
import time

from celery import chain, chord, signals
from celery._state import _set_task_join_will_block
from celery.app import trace
from celery_app import app, fan_out, total, work
from tally import ORDER

#: How many tasks each shape has, and its signature.
SHAPES = {
    "single": (1, lambda: work.s(ORDER)),
    "chain": (5, lambda: chain(work.s(ORDER), *[work.s() for _ in range(4)])),
    "chord": (50, lambda: chord([work.s(ORDER) for _ in range(49)], total.s())),
    "fan-out": (50, lambda: fan_out.s(ORDER, 49)),
}


def send(shape: str, count: int) -> None:
    _set_task_join_will_block(True)  # or this client would subscribe to every result
    size, signature = SHAPES[shape]
    for _ in range(count // size):
        signature().apply_async()


def pace(count: int) -> None:
    """Sends 50 tasks a second."""
    start = time.monotonic()
    for index in range(count):
        time.sleep(max(0, start + index / 50 - time.monotonic()))
        send("single", 1)


def round_trip(queue: str) -> tuple[float, float]:
    """The time of `delay().get()` on an idle worker, and this client's CPU time in it."""
    time.sleep(0.01)
    start, used = time.perf_counter(), time.process_time()
    result = work.apply_async([ORDER], queue=queue)
    result.get(timeout=60)
    return time.perf_counter() - start, time.process_time() - used


def compare_round_trips(queues: list[str]) -> None:
    """Prints a line of medians for each queue. The calls alternate, so that the machine's noise favours none."""
    dice = random.Random(0)
    turns = [{queue: round_trip(queue) for queue in dice.sample(queues, len(queues))} for _ in range(400)]
    for queue in queues:
        print(*(statistics.median(times) * 1e6 for times in zip(*(turn[queue] for turn in turns[20:]))))


def floor(count: int, level: str) -> float:
    """The CPU time of the task, its hooks and its log call in a plain loop, without messages or results."""
    app.loader.import_default_modules()
    signals.worker_init.send(sender=type("Worker", (), {"pool_cls": "prefork"}))
    with tempfile.TemporaryFile("w") as log:
        app.log.setup_logging_subsystem(getattr(logging, level.upper()), log)
        task, start = app.tasks[work.name], time.process_time()
        call = {"sender": task, "task": task, "task_id": "id", "args": (ORDER,), "kwargs": {}}
        for _ in range(count):
            signals.task_prerun.send(**call)
            result = task.run(ORDER)
            trace.info(trace.LOG_SUCCESS, {"id": "id", "name": task.name, "return_value": result, "runtime": 0.001})
            signals.task_postrun.send(retval=result, state="SUCCESS", **call)
        return (time.process_time() - start) / count * 1e6


if __name__ == "__main__":
    command, *arguments = sys.argv[1:]
    if command == "send":
        send(arguments[0], int(arguments[1]))
    elif command == "round-trip":
        compare_round_trips(arguments)
    elif command == "pace":
        pace(int(arguments[0]))
    else:
        print(floor(int(arguments[0]), arguments[1]))
