"""How the main process waits for the processes that it has started."""

import os
import sys
import unittest
from unittest import mock

from celeriac.system.processes import Processes, exit_code


class WithoutPidfds(unittest.TestCase):
    def test_waiting_ends_with_the_process_and_keeps_its_exit_code(self):
        command = [sys.executable, "-c", "import time; time.sleep(0.2); exit(3)"]
        pid = os.posix_spawn(sys.executable, command, os.environ)
        processes = Processes(mock.Mock())
        processes.watched[pid] = mock.Mock(), None
        processes.wait(pid, 100)
        self.assertEqual(exit_code(pid, os.WNOHANG), 3)
