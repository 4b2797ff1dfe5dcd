"""Tasks of all kinds, of a worker that is killed again and again. Each that a process begins is noted in a file."""

from __future__ import annotations

import os
import sys
import time
from importlib import import_module
from itertools import cycle, islice
from typing import Any

from billiard import current_process
from celery import Celery, Task, signals

app = Celery("killed", broker=os.environ["BROKER"])
app.conf.update(broker_connection_retry_on_startup=True, task_ignore_result=True)


notes = os.open(os.path.join(os.environ["FILES"], "begun"), os.O_CREAT | os.O_WRONLY | os.O_APPEND)


def note(task_id: str, request: dict[str, Any]) -> None:
    """Notes a task when a process takes it up: before anybody can know, so before it may be acknowledged."""
    if not request["retries"]:
        os.write(notes, f"{task_id}\n".encode())


@signals.worker_process_init.connect
def note_what_processes_begin(**_: Any) -> None:
    loop = getattr(current_process(), "_target", None)
    if loop is None:  # one of threads
        return
    take = loop.wait_for_job

    def noting_take() -> Any:
        job = take()
        if job:
            _, (_, _, _, arguments, _) = job
            # Celery and celeriac have it in different places.
            request = next(argument for argument in arguments if isinstance(argument, dict))
            note(request["id"], request)
        return job

    loop.wait_for_job = noting_take


def note_what_threads_begin() -> None:
    threads = import_module("celeriac.pools.threads").Threads
    trace = threads.trace

    def noting_trace(self: Any, job: Any) -> Any:
        note(job[2], job[3])
        return trace(self, job)

    threads.trace = noting_trace


if "celeriac" in sys.modules:
    note_what_threads_begin()


@app.task
def short() -> None:
    """Does nothing."""


@app.task
def moody(number: int) -> None:
    """Mostly does nothing."""
    if number % 16 == 0:
        time.sleep(0.1)


@app.task
def failing(number: int) -> None:
    time.sleep(0.02 if number % 4 == 0 else 0)
    raise ValueError(number)


@app.task(bind=True, max_retries=1)
def retried(self: Task) -> None:
    if not self.request.retries:
        raise self.retry(countdown=0)


@app.task
def long() -> None:
    time.sleep(0.05)


def main(count: int) -> None:
    """Sends so many tasks, whose ids are their numbers."""
    kinds = [short, moody, short, failing, short, retried, short, moody, failing, short, moody, long]
    with app.producer_pool.acquire(block=True) as producer:
        for number, task in enumerate(islice(cycle(kinds), count)):
            args = (number // len(kinds),) if task in (moody, failing) else ()
            task.apply_async(args, task_id=str(number), producer=producer)
    print('"sent"')


if __name__ == "__main__":
    main(int(sys.argv[1]))
