"""Awa, whose runtime is in Rust."""

import asyncio
from dataclasses import dataclass
from typing import Any

from awa import AsyncClient
from contest import URL, obey, run_task
from tally import ORDER


@dataclass
class Count:
    order: dict[str, Any]
    sent_at: float


class Awa:
    def __init__(self) -> None:
        self.client = AsyncClient(URL)

        @self.client.task(Count)
        async def task(job: Any) -> None:
            run_task(job.args.order, job.args.sent_at)

    async def install(self) -> None:
        await self.client.migrate()
        # A database changes to the faster storage only when a worker starts while it is empty.
        await self.client.start([("default", 1)])
        await self.client.shutdown()

    async def send(self, sent_at: float) -> None:
        await self.client.insert(Count(ORDER, sent_at))

    async def send_batch(self, size: int) -> None:
        await self.client.enqueue_many_copy([Count(ORDER, 0.0)] * size)

    async def work(self, slots: int) -> None:
        await self.client.start([("default", slots)])
        await asyncio.Event().wait()


async def main() -> None:
    await obey(Awa())


if __name__ == "__main__":
    asyncio.run(main())
