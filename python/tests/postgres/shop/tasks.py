import os
from pathlib import Path

import psycopg
from celeriac import aio
from celery import shared_task
from django.db import connection, transaction


@shared_task
def note(word):
    with open(Path(os.environ["FOLDER"]) / "notes", "a") as notes:
        print(word, file=notes)


@shared_task
def echo(value):
    return value


@shared_task
def add(x, y):
    return x + y


@shared_task
def total(numbers):
    note(f"sum_{sum(numbers)}")


@shared_task(bind=True)
def wander(self):
    """Its retry and its replacement roll their transactions back."""
    with transaction.atomic():
        note.delay_on_commit("rolled_back")
        if not self.request.retries:
            raise self.retry(countdown=0)
        note("retried")
        return self.replace(note.s("replaced"))


@shared_task
def nest():
    with transaction.atomic():
        note.delay_on_commit("in_a_task")
        assert not connection.run_on_commit


@shared_task(awaited_by="worker")
async def nest_awaited():
    async with await psycopg.AsyncConnection.connect(os.environ["DATABASE"]) as database:
        await aio.send_in(database, note.s("rolled_back"))
        await database.rollback()
        await aio.send_in(database, note.s("in_a_coroutine"))
