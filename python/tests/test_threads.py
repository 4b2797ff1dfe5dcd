"""The threads of the pool `threads` end with it."""

import threading
import unittest
from unittest import mock

from celeriac.pools import threads

from tests.harness import PATIENCE


class Closing(unittest.TestCase):
    def test_threads_end_that_are_not_counted_yet(self):
        with mock.patch("celeriac.pools.runner._set_task_join_will_block"):
            pool = threads.Threads(mock.Mock(), "threads")
        both_run = threading.Barrier(2, timeout=PATIENCE)
        pool.trace = lambda _job: both_run.wait()
        pool.send = mock.Mock()

        class ClosedWhileStarting(threading.Thread):
            def start(self):
                self.daemon = True
                super().start()
                if pool.threads:
                    pool.close()

        with mock.patch.object(threads, "Thread", ClosedWhileStarting):
            pool.submit((1,))
            pool.submit((2,))
        for thread in pool.threads:
            thread.join(PATIENCE)
        self.assertEqual([thread.is_alive() for thread in pool.threads], [False, False])
        self.assertEqual(pool.send.call_count, 2)
