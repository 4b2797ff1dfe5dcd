"""Which growth of a process is reported."""

import mmap
import unittest
from types import SimpleNamespace

from celeriac.messenger.growth import Growth


def reported(sizes):
    """The sizes after each run and the reports, both in MiB."""
    sent = []
    growth = Growth(SimpleNamespace(send=sent.append))
    for token, size in enumerate(sizes):
        growth.measure = lambda size=size: int(size * 2**20) // mmap.PAGESIZE
        growth.end(token, "task")
    return [size / 2**20 for _, _, size in sent]


class Reports(unittest.TestCase):
    def test_a_warm_up_is_none(self):
        self.assertEqual(reported([50, 60, 52, 560, 590, *(590 + run / 100 for run in range(1000))]), [])

    def test_garbage_is_none(self):
        self.assertEqual(reported([50, 90] * 100), [])

    def test_a_leak_is_reported_in_full(self):
        self.assertEqual(reported(range(50, 130, 8)), [56, 8, 8])
        self.assertEqual(sum(reported(50 + run / 16 for run in range(1601))), 100)
