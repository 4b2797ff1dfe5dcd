"""What the report says of a broker's URL."""

import unittest
from functools import partial

from celeriac.report.connection import NO_CLUSTER, connection_facts
from kombu import Connection


class Notes(unittest.TestCase):
    def test_a_cluster_that_kombu_would_miss_is_named(self):
        for scheme, expected in ("redis+cluster", [NO_CLUSTER]), ("redis", []):
            notes = []
            connection_facts(partial(Connection, f"{scheme}://127.0.0.1:1"), notes)
            self.assertEqual(notes, expected)
