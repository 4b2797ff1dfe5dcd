"""How other threads reach the event loop of the pool `asyncio`."""

import asyncio
import unittest
from unittest import mock

from celeriac.pools.coroutines import Coroutines


class Inbox(unittest.TestCase):
    def setUp(self):
        with mock.patch("celeriac.pools.runner._set_task_join_will_block"):
            self.pool = Coroutines(mock.Mock(), "asyncio")
        self.loop, self.seen = asyncio.new_event_loop(), []
        self.addCleanup(self.loop.close)
        self.pool.loop = mock.Mock(wraps=self.loop)

    def run_one_turn(self):
        self.loop.stop()
        self.loop.run_forever()

    def test_requests_keep_their_order_and_share_a_wake_up(self):
        for number in range(3):
            self.pool.in_loop(self.seen.append, number)
        self.run_one_turn()
        self.assertEqual(self.seen, [0, 1, 2])
        self.assertEqual(self.pool.loop.call_soon_threadsafe.call_count, 1)

    def test_a_request_that_comes_meanwhile_gets_the_next_turn(self):
        self.pool.in_loop(self.pool.in_loop, self.seen.append, "late")
        self.run_one_turn()
        self.assertEqual(self.seen, [])
        self.run_one_turn()
        self.assertEqual(self.seen, ["late"])

    def test_a_request_that_fails_holds_up_no_other(self):
        self.pool.in_loop(mock.Mock(side_effect=RecursionError))
        self.pool.in_loop(self.seen.append, "next")
        with self.assertLogs("celery.worker", "ERROR"):
            self.run_one_turn()
        self.assertEqual(self.seen, ["next"])
