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
        folder = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, folder)
        target = folder / "project/packages"
        shutil.copytree(PACKAGE, target / "celeriac")
        # pip records where the program was before it moved into the target.
        (target / "celeriac-1.dist-info").mkdir()
        (target / "celeriac-1.dist-info/METADATA").write_text("Name: celeriac\nVersion: 1\n")
        (target / "celeriac-1.dist-info/RECORD").write_text("../../bin/celeriac,,\n")
        (target / "bin").mkdir()
        (target / "bin/celeriac").write_text('#!/bin/sh\necho "installed: $*"\n')
        (target / "bin/celeriac").chmod(0o755)
        variables = {"PYTHONPATH": str(target), "PATH": "/nowhere"}
        command = [sys.executable, "-m", "celeriac", "status"]
        done = subprocess.run(command, cwd="/", env=variables, capture_output=True, text=True)
        self.assertEqual((done.returncode, done.stdout, done.stderr), (0, "installed: status\n", ""))
