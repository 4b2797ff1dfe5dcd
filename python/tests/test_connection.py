"""What the report says of a broker's URL."""

import unittest
from functools import partial

from celeriac.privacy.servers import NO_CLUSTER
from celeriac.report.connection import connection_facts
from kombu import Connection


class Cluster(unittest.TestCase):
    def test_a_worker_refuses_a_cluster_that_kombu_would_miss(self):
        for scheme, expected in ("redis+cluster", NO_CLUSTER), ("rediss+cluster", NO_CLUSTER), ("redis", None):
            self.assertEqual(connection_facts(partial(Connection, f"{scheme}://127.0.0.1:1"), [])["refusal"], expected)

    def test_a_sender_refuses_it_before_it_has_an_address(self):
        transport = Connection("redis+cluster://127.0.0.1:1").transport
        channel = object.__new__(transport.Channel)  # its constructor would connect
        channel.connection = transport
        with self.assertRaisesRegex(ValueError, "kombu does not know"):
            channel._connparams()
