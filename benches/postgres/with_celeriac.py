"""The Celery app that celeriac runs. The benchmark starts its worker, and copies its messages in SQL."""

import asyncio
import os

import celeriac.postgres  # noqa: F401
from celery import Celery
from contest import URL, obey, run_task
from tally import ORDER, count

# Like its peers, it acknowledges a task after its end, and keeps a record of it.
app = Celery("with_celeriac", broker=URL, backend=URL)
app.conf.update(task_acks_late=True, result_expires=int(os.environ.get("RESULT_EXPIRES", 86_400)))
task = app.task(name="tasks.count")(run_task)
early = app.task(name="tasks.early", acks_late=False)(run_task)


@app.task(name="tasks.fail", throws=(ValueError,))
def fail() -> None:
    count()
    raise ValueError("it broke")


class Celeriac:
    async def install(self) -> None:
        app.control.purge()

    async def send(self, sent_at: float) -> None:
        task.delay(ORDER, sent_at)

    async def send_batch(self, size: int) -> None:
        for _ in range(size):
            task.delay(ORDER, 0)

    async def work(self, slots: int) -> None:
        raise NotImplementedError("the command `celeriac` runs this app")


if __name__ == "__main__":
    asyncio.run(obey(Celeriac()))
