"""Loops over queries, on SQLite. They get their own process, because Django's settings cannot be undone."""

import subprocess
import sys
import unittest
from pathlib import Path


class Queries(unittest.TestCase):
    def test_on_sqlite(self):
        command = [sys.executable, "-m", "unittest", "discover", "-s", "tests/queries"]
        checks = subprocess.run(command, cwd=Path(__file__).parents[1], capture_output=True, text=True, timeout=600)
        self.assertEqual(checks.returncode, 0, checks.stderr)
