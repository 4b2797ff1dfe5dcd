"""The lock by which a child and its main process agree on who sends a chord's body."""

import multiprocessing
import unittest
from uuid import uuid4

from celeriac.fast.local_lock import try_lock


def is_free(name):
    with try_lock(name) as is_locked:
        return is_locked


class LocalLock(unittest.TestCase):
    def test_a_name_of_any_length_has_one_holder(self):
        name = str(uuid4()) * 10
        with try_lock(name) as is_locked:
            self.assertEqual([is_locked, is_free(name), is_free(name + "\ud800")], [True, False, True])
        self.assertTrue(is_free(name))

    def test_a_forked_process_does_not_keep_it(self):
        name, context = str(uuid4()), multiprocessing.get_context("fork")
        meeting = context.Barrier(2, timeout=100)
        child = context.Process(target=lambda: (meeting.wait(), meeting.wait()))
        with try_lock(name):
            child.start()
            self.addCleanup(child.join)
            self.addCleanup(meeting.wait)
            meeting.wait()
            self.assertFalse(is_free(name))
        self.assertTrue(is_free(name))
