"""Sends from greenlets, and from a child that is forked while a transaction is watched. The arguments are two URLs."""

# ruff: noqa: E402
import celeriac.postgres
import gevent.monkey

gevent.monkey.patch_all()

import os
import sys

import psycopg
from celery import Celery, Task


class Yielding(Task):
    def apply_async(self, *args, **options):
        gevent.sleep()
        return super().apply_async(*args, **options)


app = Celery(broker=sys.argv[1], task_cls=Yielding)


@app.task(name="note")
def note(word):
    pass


def send(word, commits=True, meanwhile=lambda: None):
    with psycopg.connect(sys.argv[2]) as connection, connection.transaction(force_rollback=not commits):
        celeriac.postgres.send_in(connection, note.s(word), queue=word)
        meanwhile()


def fork():
    if not (child := os.fork()):
        send("child")
        watcher = celeriac.postgres.broker.broker_at(app.pool.connection.transport.address).commits
        with watcher.is_running:
            os._exit(0)
    assert os.waitpid(child, 0)[1] == 0


gevent.joinall([gevent.spawn(send, str(number), number % 2 == 0) for number in range(6)], raise_error=True)
send("parent", meanwhile=fork)
send("last")
