"""Children share their tracers and return free memory, and the app notices neither."""

import mmap
import platform
import sys
import unittest
from pathlib import Path
from unittest import mock

from celeriac.fast import heap

from tests.harness import Host, eventually, job, nameless_file


def result(host, child, name, *args):
    task_id = f"{name}-{child.pid}"
    child.run(job(1, f"traced.{name}", *args, id=task_id))
    assert child.answers(1)[1][1] == "ok", host.stderr()
    return host.result(task_id)["result"]


def is_shortened(child, name):
    child.run(job(1, f"traced.{name}"))
    return "..." in child.answers(1)[1][3]


class Tracers(unittest.TestCase):
    def test_the_first_children_share_tracers_that_work_as_their_own(self):
        with Host("traced", concurrency=2, env={"CHANGE_AT": "process_init"}) as host:
            for index, is_shared in enumerate([True, True, False]):
                child = host.fork(index)
                usual = {"started_in": child.pid, "was_announced": True, "sees_setting": True, "sees_all_tasks": True}
                self.assertEqual(result(host, child, "look"), {"is_shared": is_shared, **usual})
                self.assertTrue(is_shortened(child, "per_process"))
                self.assertFalse(is_shortened(child, "text"))

    def test_a_tracer_has_what_the_app_changes_after_the_fork(self):
        for moment in ("fork", "after_fork", "loader", "build_tracer"):
            with self.subTest(moment), Host("traced", concurrency=2, env={"CHANGE_AT": moment}) as host:
                self.assertTrue(is_shortened(host.fork(), "text"))


class Heap(unittest.TestCase):
    @unittest.skipUnless(platform.libc_ver()[0] == "glibc", "needs glibc")
    def test_an_idle_child_returns_what_a_task_has_freed(self):
        def mebibytes():
            return int(Path(f"/proc/{child.pid}/statm").read_text().split()[1]) * mmap.PAGESIZE >> 20

        with Host("traced") as host:
            child = host.fork()
            before = mebibytes()
            result(host, child, "fragment", 100)
            eventually(lambda: mebibytes() < before + 30)
            self.assertIn("word", result(host, child, "text"))

            large = job(2, "traced.text", "x" * (40 << 20))
            with open(nameless_file(), "wb", buffering=0) as body:
                child.send(("run", ((*large[:4], body.write(large[4]), *large[5:]),)), [body.fileno()])
            self.assertEqual(child.answers(1)[2][1], "ok")
            eventually(lambda: mebibytes() < before + 30)

    def test_nothing_is_trimmed_without_ctypes_or_glibc(self):
        for ctypes in (None, mock.Mock(CDLL=lambda _: object()), mock.Mock(CDLL=mock.Mock(side_effect=OSError))):
            with mock.patch.dict(sys.modules, ctypes=ctypes):
                self.assertIsNone(heap.find())

    def test_a_slow_trim_needs_a_longer_rest(self):
        slow = heap.Heap(mock.Mock())
        with mock.patch.object(heap, "thread_time", side_effect=[0, 0.5, 1, 1]):
            for delay in (50, 1):
                slow.trim()
                self.assertEqual(slow.delay, delay)
