"""What the guards do with backends other than Redis."""

import threading
import unittest
from contextlib import ExitStack
from functools import partial
from types import SimpleNamespace
from unittest import mock
from uuid import uuid4

from celeriac import lost
from celeriac.guards import backend, chords, drops, held, outage, reachability, repeats
from celery import Celery
from celery.exceptions import BackendStoreError, WorkerLostError
from celery.utils.serialization import get_pickleable_exception
from redis import ReadOnlyError


class OperationalError(Exception):
    pass


class Outage(unittest.TestCase):
    def setUp(self):
        self.outage, self.logger, self.stored, self.is_up = outage.Outage(), mock.Mock(), {}, threading.Event()
        self.outage.reset(mock.Mock())
        self.backend = SimpleNamespace(get_task_meta=self.read)
        task = mock.Mock(request=SimpleNamespace(id="id", args=(), kwargs={}))
        context = ExitStack()
        self.addCleanup(context.close)
        context.enter_context(mock.patch.multiple(held, PAUSE=0, EXIT_TIMEOUT=100, get_logger=lambda _: self.logger))
        context.enter_context(mock.patch.multiple(outage, OUTAGE=self.outage, MAX_WAIT=100, get_logger=mock.Mock()))
        context.enter_context(mock.patch.object(backend, "OUTAGE", self.outage))
        context.enter_context(held.as_current(task, task.request))
        self.addCleanup(self.recover)

    def read(self, task_id, cache=False):
        if not self.is_up.is_set():
            raise ConnectionError
        return {"status": self.stored.get(task_id, "PENDING")}

    def store(self, task_id, state):
        def write(_, task_id, result, state):
            self.read(task_id)
            self.stored[task_id] = state

        backend.store_result(self.backend, partial(write, self.backend, task_id, None, state))

    def recover(self):
        self.is_up.set()
        self.outage.held.finish()

    def test_a_call_is_repeated_while_the_store_is_away(self):
        self.outage.lets_tasks_wait = True
        wrapped = BackendStoreError("no retries are left")
        wrapped.__cause__ = ConnectionError()
        call = mock.Mock(side_effect=[wrapped, *[ConnectionError] * 50, "stored"])
        self.assertEqual(self.outage.ask(self.backend, call), "stored")

    def test_tasks_wait_only_at_the_start_of_an_outage(self):
        self.outage.lets_tasks_wait = True
        call = mock.Mock(side_effect=ConnectionError)
        with mock.patch.object(outage, "time", mock.Mock(monotonic=lambda: 50 * call.call_count)):
            self.assertRaises(ConnectionError, self.outage.ask, self.backend, call)
            self.assertEqual(call.call_count, 3)
            self.assertRaises(ConnectionError, self.outage.ask, self.backend, call)
            self.assertEqual(call.call_count, 4)

    def test_a_task_gets_the_error_of_its_own_update_state(self):
        with mock.patch.object(outage.time, "sleep", side_effect=AssertionError):
            self.assertRaises(ConnectionError, self.store, "id", "PROGRESS")

    def test_a_write_is_held_only_after_as_many_attempts_as_celery_makes(self):
        call = mock.Mock(side_effect=[ConnectionError, ConnectionError, "stored"])
        self.assertEqual(self.outage.write(self.backend, call, None), "stored")

    def test_nothing_is_held_for_a_task_whose_message_would_be_dead_lettered(self):
        outage.current()[0].configure_mock(acks_late=True, acks_on_failure=None, acks_on_failure_or_timeout=False)
        self.assertRaises(ConnectionError, self.store, "id", "SUCCESS")

    def test_held_states_are_stored_in_order_and_replace_no_final_one(self):
        self.stored["retried"], counted = "FAILURE", []
        for task_id, state in [("id", "STARTED"), ("id", "SUCCESS"), ("retried", "RETRY"), ("long", "STARTED")]:
            self.store(task_id, state)
        self.outage.write_once(self.backend, lambda: counted.append(self.stored.get("id")))
        self.recover()
        self.assertEqual(self.stored, {"id": "SUCCESS", "retried": "FAILURE", "long": "STARTED"})
        self.assertEqual((counted, self.outage.held.bytes, self.outage.waiting), (["SUCCESS"], 0, 0))

    def test_a_write_beyond_the_limit_fails_and_the_exit_names_lost_ones(self):
        with mock.patch.multiple(held, MAX_WRITES=2, EXIT_TIMEOUT=0):
            for state in ["STARTED"] * 5 + ["SUCCESS"]:
                self.store("id", state)
            self.assertRaises(ConnectionError, self.store, "other", "SUCCESS")
            self.outage.held.finish()
        self.logger.error.assert_called_once()

    def test_a_write_that_a_readable_store_refuses_is_given_up(self):
        self.is_up.set()
        self.outage.write(self.backend, mock.Mock(side_effect=[*[ConnectionError] * 50, "stored"]), None)
        self.recover()
        self.logger.exception.assert_called_once()

    def test_other_errors_and_those_in_a_transaction_fail_at_once(self):
        self.outage.lets_tasks_wait = True
        permanent = map(OperationalError, ("no such table: celery_taskmeta", "FATAL: password authentication failed"))
        cases = [(error, None) for error in (KeyError(), *permanent)]
        for error, connection in [*cases, (ConnectionError(), mock.Mock(in_atomic_block=True))]:
            with mock.patch.object(reachability, "django_connection", return_value=connection):
                call = mock.Mock(side_effect=[error, error, "stored"])
                self.assertRaises(type(error), self.outage.ask, self.backend, call)
                self.assertRaises(type(error), self.outage.write, self.backend, call, None)


class Replica(unittest.TestCase):
    def test_its_refusal_of_a_success_is_not_stored_as_a_failure(self):
        refusal, healed = ReadOnlyError("You can't write against a read only replica."), mock.Mock()
        self.assertRaises(ReadOnlyError, drops.store, None, mock.Mock(side_effect=refusal), "id", "SUCCESS", 1)
        with self.assertRaises(drops.SuccessRefused) as in_child:
            drops.store(None, healed, "id", "FAILURE", get_pickleable_exception(refusal))
        in_main = lost.rebuilt(repr(in_child.exception))
        self.assertRaises(drops.SuccessRefused, drops.store, None, healed, "id", "FAILURE", in_main)
        healed.assert_not_called()

    def test_the_same_error_of_a_task_is_stored(self):
        class SuccessRefused(Exception):
            pass

        for error in (ReadOnlyError(), SuccessRefused()):
            self.assertEqual(drops.store(None, lambda: "stored", "id", "FAILURE", error), "stored")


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
