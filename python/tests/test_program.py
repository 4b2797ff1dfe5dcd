"""`python -m celeriac` finds the program that pip has installed with the package."""

import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

PACKAGE = Path(__file__).resolve().parents[1] / "celeriac"


class Program(unittest.TestCase):
    def test_it_is_found_after_an_installation_with_target(self):
        target = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, target)
        shutil.copytree(PACKAGE, target / "celeriac")
        (target / "bin").mkdir()
        (target / "bin/celeriac").write_text('#!/bin/sh\necho "installed: $*"\n')
        (target / "bin/celeriac").chmod(0o755)
        variables = {"PYTHONPATH": str(target), "PATH": "/nowhere"}
        command = [sys.executable, "-m", "celeriac", "status"]
        done = subprocess.run(command, cwd="/", env=variables, capture_output=True, text=True)
        self.assertEqual((done.returncode, done.stdout, done.stderr), (0, "installed: status\n", ""))
