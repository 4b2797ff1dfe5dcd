"""Checkpoints and Django's transactions and caches."""

import asyncio
import io
import tempfile
from contextlib import ExitStack, redirect_stderr, suppress
from unittest import mock

import django.conf
from asgiref.sync import sync_to_async
from celeriac import each, step
from celeriac.resumable.run import Run, current
from celeriac.resumable.task import check_tasks
from celeriac.testing import run_interrupted
from django.db import connection, connections, transaction
from django.db.transaction import atomic

from tests.deliveries import Deliveries, five, in_own_process


def insert(item, using="default"):
    connections[using].cursor().execute("INSERT INTO rows VALUES (%s)", [item])


@in_own_process
@mock.patch.object(Run, "pause", 0)
class Django(Deliveries):
    @classmethod
    def setUpClass(cls):
        folder = tempfile.TemporaryDirectory()
        cls.addClassCleanup(folder.cleanup)
        database = {"ENGINE": "django.db.backends.sqlite3", "NAME": f"{folder.name}/db"}
        caches = {"default": "locmem.LocMemCache", "dummy": "dummy.DummyCache"}
        django.conf.settings.configure(
            DATABASES={"default": database, "manual": {**database, "AUTOCOMMIT": False}},
            CACHES={name: {"BACKEND": f"django.core.cache.backends.{path}"} for name, path in caches.items()},
            INSTALLED_APPS=["django_celery_results"],
        )
        django.setup()
        connection.cursor().execute("CREATE TABLE rows (id)")

    def setUp(self):
        super().setUp()
        connection.cursor().execute("DELETE FROM rows")
        self.addCleanup(connections.close_all)
        self.work = insert
        self.fails_at = None

        def export():
            with ExitStack() as self.stack:
                for item in each("items", five):
                    if item == self.fails_at:
                        raise OSError
                    self.work(item)

        self.task(export)

    def assert_retry_completes(self):
        self.assertIsInstance(self.error, OSError)
        self.work, self.fails_at = insert, None
        self.assertEqual(self.deliver(retries=1), "SUCCESS")
        rows = [row for (row,) in connection.cursor().execute("SELECT id FROM rows")]
        self.assertEqual(sorted(set(rows)), [1, 2, 3, 4, 5])
        return rows

    def test_an_outer_transaction_holds_the_handover_back(self):
        subtask = self.app.task(insert, resumable=True, shared=False)
        for self.work in (insert, lambda _: transaction.on_commit(int), subtask):
            with atomic():
                self.assertEqual(self.deliver("handover"), "SUCCESS")
            self.assertIn("not committed", self.warnings.pop())

    def test_one_that_only_reads_does_not(self):
        self.work = lambda _: connection.cursor().execute("SELECT 1")
        with atomic():
            self.assertEqual((self.deliver("handover"), self.warnings), ("IGNORED", []))

    def test_an_outer_rollback_loses_nothing(self):
        self.fails_at = 4
        with atomic():
            self.deliver()
            transaction.set_rollback(True)
        self.assert_retry_completes()

    def test_a_rollback_to_an_outer_savepoint_loses_nothing(self):
        self.fails_at = 4
        with atomic(), atomic():
            self.deliver()
            transaction.set_rollback(True)
        self.assert_retry_completes()

    def test_an_outer_commit_repeats_nothing_despite_savepoints_within_items(self):
        def work(item):
            insert(item)
            with suppress(OSError), atomic():
                insert(0)
                raise OSError

        self.work, self.fails_at = work, 4
        with atomic():
            self.deliver()
        self.assertEqual(len(self.assert_retry_completes()), 5)

    def test_a_transaction_that_begins_between_two_checkpoints_loses_nothing(self):
        for begin in (lambda: self.stack.enter_context(atomic()), lambda: transaction.set_autocommit(False)):
            connection.cursor().execute("DELETE FROM rows")
            self.work, self.fails_at = lambda item, begin=begin: (item == 2 and begin(), insert(item)), 4
            with mock.patch.object(Run, "pause", 3600):
                self.deliver()
            connection.close()
            self.assert_retry_completes()

    def test_without_autocommit_the_handover_follows_the_next_commit(self):
        def work(item):
            current().pause = 3600
            insert(item, "manual")
            if item == 3:
                transaction.commit("manual")

        self.work = work
        self.assertEqual((self.deliver("handover"), self.record()["cursors"]), ("IGNORED", {"items": 3}))

    def test_the_thread_of_sync_to_async_counts(self):
        async def export():
            await step("write", sync_to_async(insert), 1, "manual")
            await sync_to_async(connections.close_all)()
            raise OSError

        self.task(lambda: asyncio.run(export()))
        self.deliver()
        self.assertEqual((type(self.error), self.record()["steps"]), (OSError, {}))

    def test_a_tests_transaction_does_not_prevent_interruptions(self):
        self.work = lambda item: (insert(item), self.notes.append(self.stack))
        with atomic():
            run_interrupted(self.export)
        self.assertEqual(len(set(self.notes)), 5)

    def test_a_cache_that_is_not_shared_is_named_and_allows_no_handover(self):
        self.app.conf.update(broker_url="redis://", result_backend="django-cache")
        for self.app.conf.cache_backend, text in (None, "cache in memory"), ("dummy", "dummy cache"):
            with redirect_stderr(io.StringIO()) as output:
                check_tasks(self.app)
            self.assertIn(text, output.getvalue())
            self.assertEqual(self.deliver("handover"), "SUCCESS")
