"""PgQueuer, on asyncpg and uvloop like its own command."""

import json
from typing import Any

import asyncpg
import uvloop
from contest import URL, obey, run_task
from pgqueuer import AsyncpgDriver, PgQueuer, Queries
from tally import ORDER


class Queuer:
    def __init__(self, driver: Any) -> None:
        self.driver, self.queries = driver, Queries(driver)

    async def install(self) -> None:
        await self.queries.install()

    async def send(self, sent_at: float) -> None:
        await self.queries.enqueue("count", json.dumps([ORDER, sent_at]).encode())

    async def send_batch(self, size: int) -> None:
        await self.queries.enqueue(["count"] * size, [json.dumps([ORDER, 0]).encode()] * size, [0] * size)

    async def work(self, slots: int) -> None:
        app = PgQueuer(self.driver)

        @app.entrypoint("count")
        async def task(job: Any) -> None:
            run_task(*json.loads(job.payload))

        # Its least limit is two batches, and its default is none.
        await app.run(batch_size=slots, max_concurrent_tasks=2 if slots == 1 else None)


async def main() -> None:
    await obey(Queuer(AsyncpgDriver(await asyncpg.connect(URL))))


if __name__ == "__main__":
    uvloop.run(main())
