"""What the watch of the shared event loop reports. The tests take each look themselves."""

import asyncio
import sys
import threading
import unittest
from pathlib import Path
from unittest import mock

sys.path.insert(0, str(Path(__file__).parents[1]))

from celeriac.pools import loop_watch

MOVES = ("loop",)
DEADLINE = 60


class Watch(unittest.TestCase):
    def setUp(self):
        self.loop = asyncio.new_event_loop()
        self.thread = threading.Thread(target=self.loop.run_forever, daemon=True)
        self.thread.start()
        self.reached, self.gate = threading.Semaphore(0), threading.Semaphore(0)
        with mock.patch.object(loop_watch.LoopWatch, "run"):
            self.watch = loop_watch.LoopWatch(self.loop, mock.Mock())
        self.addCleanup(self.end_loop)
        self.settle()

    def end_loop(self):
        if not self.loop.is_closed():
            self.gate.release(100)
            self.loop.call_soon_threadsafe(self.loop.stop)
            self.thread.join(DEADLINE)
            self.loop.close()

    def settle(self):
        asyncio.run_coroutine_threadsafe(asyncio.sleep(0), self.loop).result(DEADLINE)

    def callback(self):
        self.reached.release()
        self.gate.acquire()

    async def coroutine(self):
        self.callback()

    def queue(self, kind, count):
        """Puts so many steps into one turn of the loop."""

        def add():
            for _ in range(count):
                self.loop.call_soon(self.callback) if kind == "callback" else self.loop.create_task(self.coroutine())

        self.loop.call_soon_threadsafe(add)

    def test_a_loop_that_stays_in_one_step_is_blocked_until_it_leaves(self):
        for kind in ("coroutine", "callback"):
            self.queue(kind, 1)
            self.assertTrue(self.reached.acquire(timeout=DEADLINE))
            *_, (_, reason, stack) = (self.watch.look() for _ in range(3))
            self.assertEqual(reason, f"a {kind} blocks the event loop")
            self.assertIn(f" in {kind}: ", stack.splitlines()[1])
            self.gate.release()
            self.settle()
            self.assertEqual(self.watch.look(), MOVES)

    def test_a_loop_that_is_far_behind_moves(self):
        for kind in ("coroutine", "callback"):
            self.queue(kind, 10)
            for _ in range(10):
                self.assertTrue(self.reached.acquire(timeout=DEADLINE))
                self.assertEqual(self.watch.look(), MOVES)
                self.gate.release()

    def test_a_loop_that_has_ended_is_reported(self):
        self.end_loop()
        self.watch.look()
        self.assertEqual(self.watch.look(), ("loop", "the event loop has ended", ""))
