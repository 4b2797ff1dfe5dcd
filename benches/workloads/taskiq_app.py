"""The same task in Taskiq, with Redis as broker and store. As a script, it sends so many."""

import asyncio
import os
import sys
from typing import Any

from tally import ORDER, count
from taskiq_redis import RedisAsyncResultBackend, RedisStreamBroker

store = RedisAsyncResultBackend(os.environ["BACKEND"], result_ex_time=86400)
broker = RedisStreamBroker(os.environ["BROKER"]).with_result_backend(store)


@broker.task(task_name="work")
async def work(order: Any) -> Any:
    count()
    return order


async def send(tasks: int) -> None:
    await broker.startup()
    for _ in range(tasks):
        await work.kiq(ORDER)
    await broker.shutdown()


if __name__ == "__main__":
    asyncio.run(send(int(sys.argv[1])))
