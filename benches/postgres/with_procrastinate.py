"""Procrastinate, on psycopg."""

import asyncio
import logging
from typing import Any

from contest import URL, obey, run_task
from procrastinate import App, PsycopgConnector
from tally import ORDER

# It warns about an app in the main module, which does no harm to a task with a name.
logging.getLogger("procrastinate.blueprints").setLevel(logging.ERROR)
app = App(connector=PsycopgConnector(conninfo=URL))


@app.task(name="count")
async def task(order: Any, sent_at: float) -> None:
    run_task(order, sent_at)


class Procrastinate:
    async def install(self) -> None:
        await app.schema_manager.apply_schema_async()

    async def send(self, sent_at: float) -> None:
        await task.defer_async(order=ORDER, sent_at=sent_at)

    async def send_batch(self, size: int) -> None:
        await task.batch_defer_async(*[{"order": ORDER, "sent_at": 0}] * size)

    async def work(self, slots: int) -> None:
        await app.run_worker_async(concurrency=slots)


async def main() -> None:
    async with app.open_async():
        await obey(Procrastinate())


if __name__ == "__main__":
    asyncio.run(main())
