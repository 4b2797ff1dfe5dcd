"""What the guards do with backends other than Redis."""

import unittest
from types import SimpleNamespace
from unittest import mock
from uuid import uuid4

from celeriac.guards import chords, outage
from celery.exceptions import BackendStoreError, WorkerLostError


class Outage(unittest.TestCase):
    def insist(self, call, probe=ConnectionError, connection=None):
        backend = SimpleNamespace(get_task_meta=mock.Mock(side_effect=probe))
        with mock.patch.multiple(outage, PAUSE=0, get_logger=mock.Mock(), django_connection=lambda _: connection):
            return outage.Outage().insist(backend, call)

    def test_a_call_is_repeated_while_the_store_is_away(self):
        wrapped = BackendStoreError("no retries are left")
        wrapped.__cause__ = ConnectionError()
        self.assertEqual(self.insist(mock.Mock(side_effect=[wrapped, *[ConnectionError] * 50, "stored"])), "stored")

    def test_a_write_that_a_readable_store_refuses_fails(self):
        call = mock.Mock(side_effect=[*[ConnectionError] * 50, "stored"])
        self.assertRaises(ConnectionError, self.insist, call, probe=None)

    def test_other_errors_and_those_in_a_transaction_fail_at_once(self):
        self.assertRaises(KeyError, self.insist, mock.Mock(side_effect=[KeyError, "stored"]))
        call = mock.Mock(side_effect=[ConnectionError, "stored"])
        self.assertRaises(ConnectionError, self.insist, call, connection=mock.Mock(in_atomic_block=True))


class Counter(unittest.TestCase):
    def test_a_part_that_was_failed_as_lost_is_not_counted_again(self):
        lost, other = str(uuid4()), str(uuid4())

        class Backend:
            def get_task_meta(self, task_id, cache):
                return {"result": WorkerLostError() if task_id == lost else None}

            def mark_as_done(self, task_id, result, request):
                return request.chord

        chords.guard_counter(Backend, "mark_as_done", 2)
        with mock.patch.object(chords, "_task_stack"):
            counted = [Backend().mark_as_done(id, 1, SimpleNamespace(id=id, chord="body")) for id in (lost, other)]
        self.assertEqual(counted, [None, "body"])
