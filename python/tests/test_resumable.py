"""The rules of steps and loops, in Celery's own tracer."""

import asyncio
import subprocess
import sys
import unittest
from contextlib import suppress
from functools import partial
from unittest import mock
from uuid import uuid4

import sqlalchemy
from asgiref.sync import sync_to_async
from celeriac import CheckpointError, each, idempotency_key, start_over, step
from celeriac.resumable import stored_run
from celeriac.resumable.workers import Stopped
from celeriac.testing import run_interrupted
from celery import Celery
from celery.app.trace import build_tracer
from celery.exceptions import ImproperlyConfigured
from sqlalchemy.orm import Session


def three(after):
    return range(0 if after is None else after + 1, 3)


def consume(*arguments):
    for _ in each("items", *arguments):
        pass


class Case(unittest.TestCase):
    def setUp(self):
        self.app = Celery(broker="memory://", backend="cache+memory://", set_as_current=False)
        self.notes, self.id = [], str(uuid4())
        self.note = self.notes.append

    def task(self, function, **options):
        options = {"name": str(uuid4()), "resumable": True, "shared": False, "lazy": False, **options}
        return self.app.task(function, **options)


class Interrupted(Case):
    def test_every_kind_of_call_does_the_same(self):
        @self.task
        def export(shop):
            pair = step("open", lambda: (self.note("open"), shop))
            pair.append("changed")
            for item in each("items", lambda after: three(after and after[0])[:2], key=lambda item: (item, shop)):
                self.note(item)
            return step("close", list, pair)

        for call in (export, export.run, lambda shop: export.apply([shop]).get(), partial(run_interrupted, export)):
            self.notes.clear()
            self.assertEqual((call(7), self.notes), ([None, 7, "changed"], ["open", 0, 1, 2]))

    def test_a_task_may_change_an_item_that_is_its_own_key(self):
        @self.task
        def export():
            for row in each("rows", lambda after: [{"id": number} for number in three(after and after["id"])]):
                self.note(row["id"])
                row["id"] += 1

        run_interrupted(export)
        self.assertEqual(self.notes, [0, 1, 2])

    def test_the_interruption_passes_handlers_and_runs_no_further_step(self):
        @partial(self.task, autoretry_for=(Exception,), max_retries=0)
        def export():
            self.note(idempotency_key("run"))
            try:
                with suppress(Exception):
                    consume(three)
            finally:
                with suppress(BaseException):
                    step("close", self.note, "close")

        run_interrupted(export)
        self.assertEqual(self.notes, [self.notes[0]] * 4 + ["close"])

    def test_concurrent_steps_finish_before_it_and_a_break_ends_a_loop(self):
        async def slow(number):
            self.note(number)
            return await asyncio.sleep(number / 100, number)

        async def lane(*numbers):
            return [await step(str(number), slow, number) for number in numbers]

        @self.task
        async def export():
            async for _ in each("items", three):
                break
            return await asyncio.gather(lane(5), lane(1, 2, 3))

        for call in (partial(run_interrupted, export), lambda: asyncio.run(export())):
            self.notes.clear()
            self.assertEqual((call(), sorted(self.notes)), ([[5], [1, 2, 3]], [1, 2, 3, 5]))

    def test_steps_that_always_overlap_are_interrupted_too(self):
        async def lane(name, event, other):
            async def overlap():
                other.set()
                with suppress(asyncio.TimeoutError):
                    await asyncio.wait_for(event.wait(), 0.1)
                event.clear()

            for number in range(4):
                await step(f"{name}{number}", overlap)

        @self.task
        async def export():
            self.note("run")
            events = asyncio.Event(), asyncio.Event()
            await asyncio.gather(lane("a", *events), lane("b", *events[::-1]))

        run_interrupted(export)
        self.assertGreaterEqual(len(self.notes), 4)

    def test_a_step_that_has_failed_may_be_tried_again_and_djangos_wrapper_is_async(self):
        @self.task
        async def export():
            for text in "x7":
                with suppress(ValueError):
                    return await step("parse", sync_to_async(int), text)

        self.assertEqual(run_interrupted(export), 7)

    def test_a_retry_continues_at_its_item_unless_it_starts_over_or_has_other_arguments(self):
        @partial(self.task, bind=True)
        def export(task, how):
            for item in each("items", three):
                self.note(item)
                if item == 1 and not task.request.retries:
                    if how == "anew":
                        start_over()
                    raise task.retry([how.pop() and how] if how == ["other"] else None)

        for how, expected in ("", [0, 1, 1, 2]), ("anew", [0, 1, 0, 1, 2]), (["other"], [0, 1, 0, 1, 2]):
            self.notes.clear()
            run_interrupted(export, how)
            self.assertEqual(self.notes, expected)

    def test_a_retry_does_not_pass_a_key_that_comes_twice(self):
        @partial(self.task, autoretry_for=(Exception,), max_retries=1)
        def export():
            consume(lambda after: [key for key in (1, 2, 2, 3) if key > (after or 0)])

        with mock.patch("celeriac.resumable.testing.Interrupter.ask", return_value=None):
            self.assertRaisesRegex(CheckpointError, "comes twice", run_interrupted, export)

    def test_misuse_fails_in_every_kind_of_call(self):
        def uncommitted(statement):
            with Session(sqlalchemy.create_engine("sqlite://")) as session:
                session.execute(sqlalchemy.text("CREATE TABLE rows (id)"))
                session.commit()
                for _ in each("items", three):
                    session.execute(statement)

        @self.task
        def export(number):
            cases[number][1]()

        cases = [
            ("used twice", lambda: [step("a", int), step("b", int), step("a", int)]),
            ("used twice", lambda: [[step("a", int), step("a", int)] for _ in each("items", three)]),
            ("beside the loop", lambda: zip(each("a", three), each("b", three))),
            ("in its source", lambda: consume(lambda _: step("a", list))),
            ("positive integer", lambda: each("items", three, batch=0)),
            ("takes no batch=", lambda: each("items", three, token=len, batch=2)),
            ("token 1 comes twice", lambda: [_ for _ in each("items", lambda _: [0], token=len)]),
            ("is None", lambda: consume(lambda _: [[{}]], lambda rows: rows[-1].get("day"))),
            ("is None", lambda: consume(lambda _: [{}, {"day": 1}], lambda row: row.get("day"))),
            ("cannot be nested", lambda: step("a", step, "b", int)),
            ("json cannot store", lambda: step("a", object)),
            ("json cannot store", lambda: consume(lambda _: [object()])),
            ("exceed 262144 bytes", lambda: [step(name, str, "x" * 200_000) for name in "ab"]),
            ("at most 1000", lambda: [next(iter(each(str(name), lambda _: [0]))) for name in range(1001)]),
            ("a name and a function", lambda: consume({1})),
            ("returns an awaitable", lambda: step("a", lambda: asyncio.sleep(0))),
            ("comes twice", lambda: consume(lambda _: [(1, 2), (1, 3)])),
            ("comes twice", lambda: consume(lambda after: range(after or 0, 3))),
            ("is None", lambda: consume(lambda _: [None])),
            ("use a for loop", lambda: list(each("items", three))),
            ("open transaction", lambda: uncommitted(sqlalchemy.table("rows").delete())),
            ("open transaction", lambda: uncommitted(sqlalchemy.text("/* a */ -- b\nDELETE FROM rows"))),
            ("open transaction", lambda: uncommitted(sqlalchemy.text("WITH a AS (SELECT 1) UPDATE rows SET id = 1"))),
        ]
        for number, (text, _) in enumerate(cases):
            for call in (export, partial(run_interrupted, export)):
                with self.subTest(number), self.assertRaisesRegex(CheckpointError, text):
                    call(number)
        self.assertRaisesRegex(CheckpointError, "needs resumable=True", self.task(export.run, resumable=False), 0)
        self.assertRaisesRegex(ImproperlyConfigured, "contradicts", self.task, three, acks_late=False)

    def test_djangos_transaction_may_surround_the_call_but_no_step(self):
        script = """
from django.conf import settings
settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}})
from django.db.transaction import atomic
from celery import shared_task
from celeriac import step
@shared_task(resumable=True)
def export():
    step("outside", atomic(print))
    atomic(step)("inside", print)
atomic()(export)()
"""
        done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True)
        self.assertIn("'inside' is inside an open transaction", done.stderr)

    def test_djangos_default_order_is_not_taken_for_that_of_the_key(self):
        script = """
import django.conf
django.conf.settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}})
django.setup()
from django.db import connection, models
from celeriac import each
class Shop(models.Model):
    name = models.TextField()
    class Meta:
        app_label, ordering = "shops", ["name"]
with connection.schema_editor() as editor:
    editor.create_model(Shop)
for name, shops in dict(id=Shop.objects.order_by("id"), none=Shop.objects.none(), name=Shop.objects.all()).items():
    for _ in each(name, lambda _: shops[:5]):
        pass
"""
        done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True)
        self.assertIn("'name': the queryset needs order_by()", done.stderr)


class OnAWorker(Case):
    def setUp(self):
        super().setUp()
        self.names, self.work = "ab", self.note

        def export():
            for name in self.names:
                step(name, self.work, name)

        self.export = self.task(export)

    def deliver(self, stop=None, worker=None, **request):
        """Returns the state in which the run ends."""
        worker = worker or mock.Mock(ask=lambda *_: stop, outcome=Stopped)
        with mock.patch("celeriac.resumable.task.worker_of", return_value=worker):
            info = build_tracer("export", self.export, app=self.app)(self.id, (), {}, {"id": self.id, **request}).info
        return info.state if info else "SUCCESS"

    def test_a_deploy_may_add_and_remove_steps(self):
        self.assertEqual(self.deliver("handover"), "IGNORED")
        self.names = "cad"
        self.assertEqual((self.deliver(celeriac_handovers=1), self.notes), ("SUCCESS", list("acd")))
        self.assertEqual(self.app.AsyncResult(f"{self.id}.checkpoint").state, "PENDING")

    def test_another_call_with_the_same_id_skips_nothing(self):
        for self.id, names, stop, request in (
            (str(uuid4()), "ab", "handover", {"argsrepr": "(2,)", "delivery_info": {"redelivered": True}}),
            (str(uuid4()), "ab", "handover", {"replaced_task_nesting": 1}),
            (str(uuid4()), "aa", None, {}),
            ("nightly", "ab", "handover", {}),
            ("nightly", "aa", None, {"delivery_info": {"redelivered": True}}),
        ):
            self.notes.clear()
            self.names = names
            self.deliver(stop)
            self.names = "ab"
            self.assertEqual((self.deliver(**request), self.notes), ("SUCCESS", list("aab")))

    def test_a_failed_task_that_is_sent_again_takes_only_its_own_checkpoints(self):
        for arguments, expected in ("(1,)", "ab"), ("(2,)", "aab"):
            self.notes.clear()
            self.id, self.names = "nightly", "aa"
            self.assertEqual(self.deliver(argsrepr="(1,)"), "FAILURE")
            self.id, self.names = str(uuid4()), "ab"
            self.deliver(argsrepr=arguments, celeriac_retry_of="nightly")
            self.assertEqual(self.notes, list(expected))
            self.assertEqual(self.app.AsyncResult("nightly.checkpoint").ready(), arguments == "(2,)")

    def test_a_write_must_be_committed_even_if_its_transaction_is_older_than_the_task(self):
        for level, state in ("SERIALIZABLE", "FAILURE"), ("AUTOCOMMIT", "SUCCESS"):
            with Session(sqlalchemy.create_engine("sqlite://", isolation_level=level)) as session:
                session.execute(sqlalchemy.text("CREATE TABLE rows (id)"))
                self.id, self.work = str(uuid4()), lambda _: not session.execute(sqlalchemy.text("DELETE FROM rows"))
                self.assertEqual(self.deliver(), state)

    def test_a_run_has_no_time_bound_if_its_checkpoint_has_expired_in_the_queue(self):
        worker = mock.Mock(ask=lambda seconds, _: "handover" if seconds else None, outcome=Stopped)
        self.assertEqual(self.deliver(worker=worker), "IGNORED")
        self.app.AsyncResult(f"{self.id}.checkpoint").forget()
        self.assertEqual((self.deliver(worker=worker, celeriac_handovers=1), self.notes), ("SUCCESS", list("aab")))

    def test_a_task_goes_on_while_its_checkpoints_cannot_be_stored(self):
        with mock.patch.object(stored_run.Store, "write", side_effect=OSError), self.assertLogs(level="WARNING"):
            self.assertEqual((self.deliver("handover"), self.notes), ("SUCCESS", list("ab")))

    def test_a_task_that_continues_waits_for_its_store(self):
        self.deliver("handover")
        failing = mock.patch.object(stored_run.Store, "read", side_effect=OSError)
        failing.start()
        self.addCleanup(failing.stop)
        with mock.patch("time.sleep", lambda _: failing.stop()):
            self.assertEqual((self.deliver(celeriac_handovers=1), self.notes), ("SUCCESS", list("ab")))

    def test_a_run_stops_when_the_copy_of_its_message_runs_too(self):
        def start_copy(name):
            self.work = self.note
            self.deliver("handover", celeriac_handovers=1)

        self.work = start_copy
        self.assertEqual((self.deliver(), self.notes), ("IGNORED", ["a"]))
        self.assertEqual((self.deliver(celeriac_handovers=2), self.notes), ("SUCCESS", list("ab")))

    def test_a_step_that_outlasts_a_deploy_is_named(self):
        with mock.patch.object(stored_run, "monotonic", lambda: 30 * len(self.notes)), self.assertLogs() as logs:
            self.deliver()
        self.assertIn("could not stop for 30 s, up to 'a'", logs.output[0])

    def test_so_is_a_slow_start(self):
        def export():
            self.note(0)
            step("a", int)

        self.export = self.task(export)
        with mock.patch.object(stored_run, "monotonic", lambda: 30 * len(self.notes)), self.assertLogs() as logs:
            self.deliver()
        self.assertIn("could not stop for 30 s, up to its first checkpoint", logs.output[0])
