"""What the tests of transactions share."""

import os
import subprocess
from contextlib import closing

from callers import KINDS
from celeriac.postgres.broker import broker_at
from fixture import CELERIAC, DEADLINE, DIRECT, HERE, Case
from kombu.utils.json import loads

try:
    from celery.contrib.django.task import DjangoTask
except ImportError:  # Celery 5.3
    DjangoTask = None

KEPT = ["a", "b", "ü\0%s:value"]


class Senders(Case):
    def app(self, url=None, base=DjangoTask, **settings):
        """It has the task `note` of `tasks.py`, which adds its word to `self.ran` if it runs here."""
        app, self.ran = super().app(url, **settings), []

        @app.task(name="note", base=base, shared=False, lazy=False)
        def note(word):
            self.ran.append(word)

        self.note = note
        return app

    def broker(self):
        return broker_at(self.note.app.pool.connection.transport.address)

    def redis(self):
        """The URL of another kind of broker, to which nothing has to connect."""
        return f"redis+socket://{self.folder}/redis"

    def caller(self, kind="psycopg", url=DIRECT):
        caller = KINDS[kind](url)
        self.addCleanup(caller.close)
        return caller

    def for_each(self, check, kinds=KINDS, url=DIRECT, **options):
        for kind in kinds:
            with self.subTest(kind), closing(KINDS[kind](url, **options)) as caller:
                check(caller)

    def take(self):
        """The first arguments of the tasks that have been committed, in their order. It deletes them."""
        deleted = "DELETE FROM @.message WHERE task_id IS NOT NULL RETURNING *"
        return [loads(body)[0][0] for body in self.sql(f"WITH gone AS ({deleted}) SELECT body FROM gone ORDER BY id")]

    def nest(self, caller, send):
        """Of its tasks, `KEPT` are committed."""
        with caller.transaction(commits=False):
            send("rolled back")
        with caller.transaction():
            with caller.transaction(commits=False):
                send("first")
            send("a")
            with caller.transaction():
                send("b")
                with caller.transaction(commits=False), caller.transaction():
                    send("released, then rolled back")
            send("ü\0%s:value")


class Project(Senders):
    """The project in `shop`."""

    def setUp(self):
        super().setUp()
        self.sql("CREATE DATABASE @")
        self.database = DIRECT.removesuffix("postgres") + self.schema

    def command(self, *words, broker=None, **more):
        paths = os.pathsep.join([str(HERE), str(HERE.parents[1]), os.environ.get("PYTHONPATH", "")])
        variables = {"PYTHONPATH": paths, "DJANGO_SETTINGS_MODULE": "shop.settings", "DATABASE": self.database}
        variables.update(BROKER=broker or self.database, FOLDER=str(self.folder), C_FORCE_ROOT="1")
        variables.update(more, CELERIAC_PROGRAM=CELERIAC[0])
        return {"args": words, "env": {**os.environ, **variables}, "cwd": self.folder, "text": True}

    def exits(self, code, *words, **options):
        output = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        done = subprocess.run(**self.command(*words, **options), **output, timeout=DEADLINE, check=False)
        self.assertEqual(done.returncode, code, done.stdout)
        return done.stdout
