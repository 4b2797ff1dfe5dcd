"""The app of Celery's worker. `chordapp.py COUNT` prints the seconds that a chord of COUNT parts takes."""

import os
import sys
import time

from celery import Celery, chord

#: Parts of a first chord, which waits for the worker and opens all connections.
WARM = 10

app = Celery("chordapp", broker=os.environ["BROKER"], backend=os.environ["BROKER"])


@app.task(name="add")
def add(x: int, y: int) -> int:
    return x + y


@app.task(name="sum")
def total(numbers: list[int]) -> int:
    return sum(numbers)


def seconds(count: int) -> float:
    begun = time.perf_counter()
    result = chord((add.s(i, i) for i in range(count)), total.s()).apply_async()
    # By default, `get` looks at all parts again after each message. For 10,000 parts, that takes minutes.
    found = result.get(follow_parents=False)
    taken = time.perf_counter() - begun
    if found != count * (count - 1):
        sys.exit(f"the chord of {count} gave {found}")
    return taken


if __name__ == "__main__":
    seconds(WARM)
    print(seconds(int(sys.argv[1])))
