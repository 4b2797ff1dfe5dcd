"""A Django app with late tasks and stored results. As a script, it is its own client.

`send COUNT` queues twice as many single tasks, and then chains with as many steps. `wait` needs an idle worker.
Both print milliseconds.
"""

import os
import statistics
import sys
import time
from collections.abc import Callable
from typing import Any

import django
from celery import Celery, chain, chord, group
from tally import ORDER, count

if os.environ["BROKER"].startswith("postgresql"):
    import celeriac.postgres  # noqa: F401

STEPS = 5

app = Celery("whole_app", broker=os.environ["BROKER"], backend=os.environ["BACKEND"])
app.conf.task_acks_late = True


@app.task(name="work")
def work(order: Any) -> Any:
    count()
    return order


@app.task(name="size")
def size(orders: list[Any]) -> int:
    return len(orders)


def timed(action: Callable[[], object]) -> float:
    begun = time.perf_counter()
    action()
    return (time.perf_counter() - begun) * 1e3


def send(tasks: int) -> list[float]:
    """What a task costs alone, and in a group. The first one pays for the connections."""
    work.delay(ORDER)
    alone = timed(lambda: [work.delay(ORDER) for _ in range(tasks - 1)]) / (tasks - 1)
    together = timed(group(work.s(ORDER) for _ in range(tasks)).delay) / tasks
    for _ in range(tasks // STEPS):
        chain(work.s(ORDER), *[work.s() for _ in range(STEPS - 1)]).delay()
    return [alone, together]


def run_chord(parts: int) -> None:
    assert chord(work.s(ORDER) for _ in range(parts))(size.s()).get(timeout=120) == parts


def wait() -> list[float]:
    """How long a caller waits for a task, a small chord and a large one."""
    actions: list[tuple[int, Callable[[], object]]] = [
        (51, lambda: work.delay(ORDER).get(timeout=60)),
        (11, lambda: run_chord(10)),
        (1, lambda: run_chord(1000)),
    ]
    return [statistics.median(timed(action) for _ in range(times)) for times, action in actions]


if __name__ == "__main__":
    django.setup()
    print(*(send(int(sys.argv[2])) if sys.argv[1] == "send" else wait()), flush=True)
    # On Redis, each result would end its subscription first.
    os._exit(0)
