"""What an app sees of its stack, its modules and its log records."""

import logging
import unittest

from celeriac import logs

from tests.harness import Host, job


class Surroundings(unittest.TestCase):
    def test_frames_have_their_source_and_the_commands_load_at_their_first_use(self) -> None:
        for pool in ("prefork", "spawn"):
            with self.subTest(pool), Host("surroundings", pool=pool) as host:
                child = host.fork()
                child.run(job(1, "surroundings.unknown_frames"), job(2, "surroundings.commands"))
                child.answers(2)
                self.assertEqual(host.result("id-1")["result"], [])
                self.assertEqual(host.result("id-2")["result"], {"is_worker": True, "was_loaded": False, "works": True})

    def test_a_relayed_record_counts_from_the_same_start_as_others(self) -> None:
        own = logging.makeLogRecord({})
        relayed = logs.record(logging.getLogger(), logging.INFO, "text", None, own.created + 5, 1)
        self.assertAlmostEqual(relayed.relativeCreated - own.relativeCreated, 5000, delta=1)
