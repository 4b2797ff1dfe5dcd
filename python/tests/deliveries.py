"""Delivers the messages of a resumable task to Celery's own tracer."""

import os
import subprocess
import sys
import unittest
from unittest import mock
from uuid import uuid4

from celeriac.resumable.workers import Stopped
from celery import Celery
from celery.app.trace import build_tracer


def five(after):
    return range((after or 0) + 1, 6)


def in_own_process(case):
    """For a test case that sets a library up for the whole process."""

    def run_all(self):
        env = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path), "IS_OWN_PROCESS": "1"}
        command = [sys.executable, "-m", "unittest", f"{case.__module__}.{case.__name__}"]
        done = subprocess.run(command, capture_output=True, text=True, env=env)
        self.assertEqual(done.returncode, 0, done.stderr)

    return case if "IS_OWN_PROCESS" in os.environ else type(case.__name__, (unittest.TestCase,), {"runTest": run_all})


class Deliveries(unittest.TestCase):
    def setUp(self):
        self.app = Celery(broker="memory://", backend="cache+memory://", set_as_current=False, fixups=[])
        self.id = str(uuid4())
        self.notes = []
        self.warnings = []

    def task(self, function, **options):
        function.__name__ = "export"  # Celery cannot take a lambda's
        self.export = self.app.task(function, name=str(uuid4()), resumable=True, shared=False, lazy=False, **options)
        return self.export

    def deliver(self, stop=None, redelivered=False, **headers):
        """Returns the state in which the run ends."""
        worker = mock.Mock(ask=lambda *_: stop, outcome=Stopped, report=self.warnings.append)
        request = {"id": self.id, "delivery_info": {"redelivered": redelivered}, **headers}
        with mock.patch("celeriac.resumable.task.worker_of", return_value=worker):
            info = build_tracer("export", self.export, app=self.app)(self.id, (), {}, request).info
        self.error = info and info.retval
        return info.state if info else "SUCCESS"

    def record(self):
        return self.export.backend.get_task_meta(f"{self.id}.checkpoint", cache=False)["result"]
