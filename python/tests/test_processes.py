"""How the main process forks processes, and waits for them."""

import gc
import os
import sys
import unittest
from unittest import mock

from celeriac import process
from celeriac.system.processes import Processes, exit_code


class Forks(unittest.TestCase):
    def test_only_the_main_process_finalizes_its_garbage(self):
        finalized = []

        class Cycle:
            def __del__(self):
                finalized.append(True)

        def run():
            gc.collect()
            return 1 if finalized or not gc.isenabled() else 0

        child, garbage = mock.Mock(_bootstrap=run), Cycle()
        garbage.itself = garbage
        gc.collect()  # only a full collection looks at it again
        del garbage
        self.assertEqual(exit_code(process.forked(child, close=lambda: None), 0), 0)
        gc.collect()
        self.assertEqual((finalized, gc.isenabled()), ([True], True))


class WithoutPidfds(unittest.TestCase):
    def test_waiting_ends_with_the_process_and_keeps_its_exit_code(self):
        command = [sys.executable, "-c", "import time; time.sleep(0.2); exit(3)"]
        pid = os.posix_spawn(sys.executable, command, os.environ)
        processes = Processes(mock.Mock())
        processes.watched[pid] = mock.Mock(), None
        processes.wait(pid, 100)
        self.assertEqual(exit_code(pid, os.WNOHANG), 3)
