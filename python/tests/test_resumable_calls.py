"""Which messages continue a call, and the stores that keep its checkpoints."""

from itertools import product
from unittest import mock
from uuid import uuid4

from celeriac import idempotency_key, step
from celeriac.resumable.store import Store, weakness
from celeriac.testing import run_interrupted
from celery import Celery, Task
from celery.backends.base import Backend
from celery.backends.cache import CacheBackend
from celery.exceptions import Ignore, Reject

from tests.deliveries import Deliveries


class Calls(Deliveries):
    def setUp(self):
        super().setUp()
        self.app.conf.broker_read_url = "redis://"  # only its name is read
        self.end = self.value = None
        self.keys = set()

        def export():
            self.keys.add(idempotency_key("mail"))
            step("first", self.notes.append, "first")
            step("second", mock.Mock(side_effect=self.end, return_value=None))
            return self.value

        self.task(export)

    def send(self, **options):
        self.export.apply_async(**{"task_id": self.id, "queue": self.export.name, **options})
        return self.receive()

    def receive(self):
        with self.app.connection_for_write() as connection:
            return connection.default_channel.basic_get(self.export.name, no_ack=True).headers

    def continues(self, **message):
        self.notes.clear()
        self.end = self.value = None
        self.assertEqual(self.deliver(**message), "SUCCESS")
        return not self.notes

    def test_a_call_that_is_killed_or_purged_is_continued_only_by_its_own_message(self):
        for self.id, broker, marked in product((str(uuid4()), "nightly"), ("redis://", "sqs://"), (False, True)):
            self.app.conf.broker_read_url = broker
            for is_same in (False, True):
                first = self.send()
                self.deliver("handover", **first)
                self.assertEqual(self.continues(redelivered=marked, **(first if is_same else self.send())), is_same)

    def test_without_a_token_the_marks_and_the_sender_decide(self):
        for broker, message, expected in (
            ("redis://", {}, False),
            ("redis://", {"redelivered": True}, True),
            ("redis://", {"celeriac_deliveries": 0}, True),
            ("redis://", {"redelivered": True, "origin": "other"}, False),
            ("redis://", {"retries": 1, "origin": "worker"}, True),
            ("sqs://", {}, True),
            ("sqs://", {"origin": "other"}, False),
        ):
            self.app.conf.broker_read_url = broker
            self.deliver("handover", origin="web")
            self.assertEqual(self.continues(**{"origin": "web", **message}), expected, (broker, message))

    def test_no_end_that_the_task_sees_leaves_anything_to_continue(self):
        for self.end, self.value in (OSError, 0), (Ignore, 0), (Reject, 0), (None, object()), (None, 0):
            self.id = str(uuid4())
            with mock.patch.object(Store, "remove", side_effect=OSError):
                self.deliver()
            self.assertFalse(self.continues(redelivered=True))

    def test_a_task_that_is_redelivered_after_its_success_does_not_start_over(self):
        for self.id, runs in (str(uuid4()), 1), ("nightly", 2):
            self.notes.clear()
            self.assertEqual([self.deliver(), self.deliver(redelivered=True)], ["SUCCESS"] * 2)
            self.assertEqual(self.notes, ["first"] * runs)

    def test_checkpoints_outlast_results(self):
        with mock.patch.object(CacheBackend, "expire") as expire:
            self.deliver("handover")
        expire.assert_called_with(f"celery-task-meta-{self.id}.checkpoint".encode(), 28 * 24 * 3600)

    def test_an_option_on_success_does_not_prevent_the_removal(self):
        self.task(self.export.run, on_success=lambda *_: self.notes.append("hook"))
        self.assertEqual((self.deliver(), self.notes, self.record()), ("SUCCESS", ["first", "hook"], None))

    def test_a_message_from_a_dead_letter_queue_continues(self):
        self.end = Reject
        self.deliver()
        self.assertTrue(self.continues(**{"x-death": [{"count": 1}]}))

    def test_a_record_without_a_sender_is_continued(self):
        message = self.send()
        self.deliver("handover", **message)
        record = self.record()
        del record["sender"]
        Store(self.app.backend).write(self.id, record, is_final=False)
        self.assertTrue(self.continues(redelivered=True, **message))

    def test_an_interrupted_call_continues_whatever_the_broker(self):
        self.notes = mock.Mock(append=mock.Mock(side_effect=[None, AssertionError("it starts over")]))
        run_interrupted(self.export)

    def test_the_monitor_hears_of_missing_checkpoints_only_after_an_earlier_run(self):
        self.deliver(redelivered=True)
        self.assertEqual(self.warnings, [])
        self.deliver(celeriac_handovers=1)
        self.assertEqual(self.warnings, ["has no checkpoint, so it starts from the beginning"])

    def test_a_retry_keeps_the_token(self):
        first = self.send()
        self.end = lambda: self.export.retry(queue=self.export.name)
        self.assertEqual(self.deliver(**first), "RETRY")
        retry = self.receive()
        self.assertEqual(retry["celeriac_call"], first["celeriac_call"])
        self.assertTrue(self.continues(**retry))

    def test_a_retry_before_the_first_run_does_not_continue_an_earlier_call(self):
        self.end = OSError
        self.deliver(argsrepr="()", kwargsrepr="{}")
        with mock.patch.object(type(self.export), "before_start", lambda task, *_: task.retry(queue=task.name)):
            self.assertEqual(self.deliver(argsrepr="()", kwargsrepr="{}"), "RETRY")
        self.assertFalse(self.continues(**self.receive()))

    def test_a_base_class_may_choose_the_id_and_the_headers(self):
        class Base(Task):
            def apply_async(self, task_id, queue):
                return super().apply_async(task_id="nightly", queue=queue, headers={"tenant": 7})

        self.assertNotIn("celeriac_call", self.send(task_id=None))
        self.task(self.export.run, base=Base)
        self.assertLess({"celeriac_call", "tenant"}, set(self.send()))

    def test_a_failed_retry_keeps_its_keys_with_and_without_checkpoints(self):
        for failed, has_expired in product((self.id, "nightly"), (False, True)):
            self.id, self.end, self.keys = failed, OSError, set()
            message = self.send()
            self.deliver(**message)
            if has_expired:
                Store(self.app.backend).remove(failed)
            self.id = message["id"] = str(uuid4())
            self.assertEqual(self.continues(**message, celeriac_retry_of=failed), not has_expired)
            self.assertEqual(len(self.keys), 1)

    def test_a_store_need_not_overwrite_or_forget(self):
        class ConsulBackend(CacheBackend):
            def set(self, key, value):
                return self.get(key) or super().set(key, value)

        class Unforgetting(CacheBackend):
            _forget = Backend._forget

        for backend, text in (ConsulBackend, "cannot overwrite"), (Unforgetting, "cannot forget"):
            self.export.backend = backend(self.app, backend="memory")
            self.assertIn(text, weakness(self.export.backend))
            self.deliver("handover")
            self.assertTrue(self.continues(celeriac_handovers=1))
            self.assertFalse(self.record())

    def test_sqlite_in_memory_is_named(self):
        for path in ("", "/", "/:memory:", "/file:a?mode=memory&uri=true", "/memory.db"):
            app = Celery(broker="redis://", backend="db+sqlite://" + path, set_as_current=False)
            app.conf.database_create_tables_at_setup = False
            self.assertEqual(weakness(app.backend) is None, path == "/memory.db")
