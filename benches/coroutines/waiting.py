"""One coroutine as a task of Celery or, with `TASKIQ` set, of Taskiq. As a script, it sends so many calls.

Taskiq acknowledges a message after its task, and so does Celery with `ACKS_LATE` set. Both store the result in the
Redis that is their broker.
"""

import asyncio
import os
import random
import sys

BROKER, BACKEND = os.environ["BROKER"], os.environ["BACKEND"]
#: Its length is the number of tasks that have started.
TALLY = os.open(os.environ["TALLY"], os.O_WRONLY | os.O_APPEND)
AT_ONCE = int(os.environ["AT_ONCE"])
started = 0
full: list[asyncio.Event] = []


async def wait(seconds: float) -> dict[str, float]:
    """The first calls wait for each other, so that even a slow machine has all of them at once."""
    global started
    started += os.write(TALLY, b".")
    if not full:
        full.append(asyncio.Event())
    if started == AT_ONCE:
        full[0].set()
    await full[0].wait()
    await asyncio.sleep(seconds)
    return {"waited": seconds}


def durations() -> list[float]:
    """They differ, so that tasks do not end in the order of their starts. On average, 2,000 end in a second."""
    generator = random.Random(0)
    return [generator.uniform(0, AT_ONCE / 1000) for _ in range(int(sys.argv[1]))]


if "TASKIQ" in os.environ:
    from taskiq_redis import RedisAsyncResultBackend, RedisStreamBroker

    store = RedisAsyncResultBackend(BACKEND, result_ex_time=86400)
    broker = RedisStreamBroker(BROKER).with_result_backend(store)
    task = broker.register_task(wait, "wait")

    async def send() -> None:
        await broker.startup()
        for seconds in durations():
            await task.kiq(seconds)
        await broker.shutdown()

    if __name__ == "__main__":
        asyncio.run(send())
else:
    from celery import Celery

    app = Celery(broker=BROKER, backend=BACKEND)
    app.task(wait, name="wait", acks_late="ACKS_LATE" in os.environ)

    if __name__ == "__main__":
        # Without a result store, the sender subscribes to no results.
        with Celery(broker=BROKER) as sender, sender.producer_or_acquire() as producer:
            for seconds in durations():
                sender.send_task("wait", [seconds], producer=producer)
