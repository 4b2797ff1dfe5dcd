"""What the guards do with backends other than Redis."""

import contextvars
import tempfile
import threading
import unittest
from collections import defaultdict
from types import SimpleNamespace
from unittest import mock
from uuid import uuid4

from celeriac.guards import backend, chords, ending, repeats, retries
from celeriac.main import writer
from celery import Celery
from celery.app.task import Context
from celery.backends.cache import CacheBackend
from celery.exceptions import WorkerLostError
from redis import ResponseError


class OperationalError(Exception):
    pass


class Store(CacheBackend):
    """It raises `fault` for each write."""

    fault = None

    def set(self, key, value, *args, **kwargs):
        if Store.fault:
            raise Store.fault
        return super().set(key, value, *args, **kwargs)


class Writes(unittest.TestCase):
    def setUp(self):
        self.app = Celery(set_as_current=False)
        self.app._get_backend = lambda: Store(self.app, backend="memory://")
        self.store, self.id = self.app.backend, str(uuid4())
        self.writer = writer.Writer(SimpleNamespace(app=self.app, runner=SimpleNamespace(name="prefork")), 0, 0)
        backend.install(self.store)
        self.addCleanup(setattr, Store, "fault", None)

    def end(self, fault, call):
        """Returns the writes that wait."""
        Store.fault = fault
        with mock.patch.object(ending, "hand_over") as told, ending.of(self.app, "task", self.id):
            call()
        Store.fault = None
        return told.call_args.args[-1] if told.called else []

    def test_a_result_waits_for_a_store_that_is_away_full_or_refuses_the_login(self):
        texts = ("FATAL: password authentication failed", "sorry, too many clients already", "database is locked")
        for fault in (ConnectionError(), ResponseError("used memory > 'maxmemory'"), *map(OperationalError, texts)):
            self.id = str(uuid4())
            (write,) = self.end(fault, lambda: self.store.mark_as_done(self.id, 5))
            self.assertEqual(self.writer.answer(write)[::3], ("left", []))
            self.assertEqual(self.store.get_result(self.id), 5)

    def test_an_aborted_transaction_does_not_hide_a_lock_timeout(self):
        aborted = type("InFailedSqlTransaction", (Exception,), {})()
        aborted.__context__ = OperationalError("canceling statement due to lock timeout")
        self.assertEqual(len(self.end(aborted, lambda: self.store.mark_as_done(self.id, 5))), 1)

    def test_a_write_that_can_never_succeed_fails_at_once(self):
        for fault in (KeyError(), OperationalError("no such table: celery_taskmeta")):
            self.assertRaises(type(fault), self.end, fault, lambda: self.store.mark_as_done(self.id, 5))

    def test_a_task_gets_the_error_of_its_own_state_but_not_that_of_its_start(self):
        self.assertEqual(self.end(ConnectionError(), lambda: self.store.mark_as_started(self.id)), [])
        with self.assertRaises(ConnectionError):
            self.end(ConnectionError(), lambda: self.store.store_result(self.id, None, "PROGRESS"))

    def test_a_result_and_a_request_need_not_be_picklable(self):
        result, request = defaultdict(lambda: 0, words=3), Context(id=self.id, span=threading.Lock(), parent_id="p")
        (write,) = self.end(ConnectionError(), lambda: self.store.mark_as_done(self.id, result, request))
        self.writer.answer(write)
        meta = self.store.get_task_meta(self.id)
        self.assertEqual((meta["result"], meta["parent_id"]), ({"words": 3}, "p"))

    def test_the_state_retry_does_not_wait_and_so_replaces_no_outcome(self):
        self.assertEqual(self.end(ConnectionError(), lambda: self.store.mark_as_retry(self.id, KeyError())), [])

    def test_the_state_retry_precedes_a_retry_that_waits(self):
        def retry():
            ending.current().add("message")
            self.store.mark_as_retry(self.id, KeyError())

        self.assertEqual(self.end(None, retry), ["message"])
        self.assertEqual(self.store.get_state(self.id), "RETRY")

    def test_only_a_write_that_a_working_store_keeps_dropping_is_given_up(self):
        (write,) = self.end(ConnectionError(), lambda: self.store.mark_as_done(self.id, 5))
        for fault, answer in ((ConnectionError(), "failed"), (OperationalError("disk is full"), "left")):
            Store.fault = fault
            with mock.patch.object(writer, "PAUSE", 0):
                self.assertEqual(self.writer.answer(write)[0], answer)


class Retries(unittest.TestCase):
    def test_sqlalchemy_spares_a_failure_that_arrives_after_it_has_read_the_row(self):
        def update(*args, **kwargs):
            del store._update_result
            contextvars.Context().run(store.mark_as_failure, "late", KeyError())
            store._update_result(*args, **kwargs)

        with tempfile.TemporaryDirectory() as folder:
            app = Celery(backend=f"db+sqlite:///{folder}/results.db", set_as_current=False)
            backend.install(store := app.backend)
            store.mark_as_started("late")
            store._update_result = update
            with ending.of(app, "task", "late"):
                retries.note_sent("late", None)
                store.mark_as_retry("late", KeyError())
            self.assertEqual(store.get_state("late"), "FAILURE")

    def test_it_replaces_a_failure_that_its_own_run_has_stored(self):
        app = Celery(backend="cache+memory://", set_as_current=False)
        backend.install(app.backend)
        with ending.of(app, "task", "own"):
            retries.note_sent("own", None)
            app.backend.mark_as_failure("own", KeyError())
            app.backend.mark_as_retry("own", KeyError())
        self.assertEqual(app.backend.get_state("own"), "RETRY")


class Counter(unittest.TestCase):
    def test_a_part_that_was_failed_as_lost_is_not_counted_again(self):
        failed, other = str(uuid4()), str(uuid4())

        class Backend:
            def get_task_meta(self, task_id, cache):
                return {"result": WorkerLostError() if task_id == failed else None}

            def mark_as_done(self, task_id, result, request):
                return request.chord

        chords.guard_counter(Backend, "mark_as_done", 2)
        with mock.patch.multiple(chords, _task_stack=mock.DEFAULT, counts_once=True):
            counted = [Backend().mark_as_done(id, 1, SimpleNamespace(id=id, chord="body")) for id in (failed, other)]
        self.assertEqual(counted, [None, "body"])


class Copies(unittest.TestCase):
    def setUp(self):
        self.app = Celery(set_as_current=False)
        self.app.conf.task_routes = [lambda name, args, *_, task: {"headers": {task.tenancy: args[0]}}]

        @self.app.task(tenancy="tenant", shared=False)
        def bill(tenant):
            pass

        self.next = bill.s()

    def test_the_next_step_keeps_the_headers_of_its_route(self):
        task, embed = mock.Mock(app=self.app, ignore_result=False), {"chain": [self.next]}
        self.app.send_task = send = mock.Mock()
        with mock.patch.multiple(repeats, task_of=lambda _: task, success=lambda *_: {}):
            repeats.continue_once("step", str(uuid4()), {}, embed)
            embed["chain"][-1].apply_async(("acme",))
        self.assertEqual(send.call_args.kwargs["headers"], {"tenant": "acme", repeats.AGAIN: True})

    def test_an_early_step_is_skipped_only_if_all_that_it_has_sent_has_arrived(self):
        task = mock.Mock(app=self.app, ignore_result=False, acks_late=False, resultrepr_maxsize=10)
        own, request = str(uuid4()), {"delivery_info": {"redelivered": True}}
        for children, state, is_on, is_skipped in [
            (["next"], "STARTED", True, True),
            (["next"], "PENDING", True, False),
            (["link", "next"], "STARTED", True, False),
            (["next"], "STARTED", False, False),
        ]:
            store = {own: {"status": "SUCCESS", "children": children}, "next": {"status": state}}
            task.backend.get_task_meta = lambda task_id, cache, store=store: store[task_id]
            embed = {"chain": [self.next.clone(task_id="next")]}
            with mock.patch.multiple(repeats, task_of=lambda _: task, is_on=is_on):
                outcome = repeats.may_be_repeated(request) and repeats.continue_once("step", own, request, embed)
            self.assertEqual(bool(outcome), is_skipped, (children, state, is_on))

    def test_a_body_leaves_its_headers_to_a_router_that_needs_the_results(self):
        request = SimpleNamespace(chord=self.next)
        repeats.mark_body(request, self.app)
        self.assertNotIn("headers", request.chord.options)
