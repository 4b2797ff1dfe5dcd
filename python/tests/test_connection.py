"""What the report says of a broker's URL."""

import unittest
from functools import partial

from celeriac.privacy.passwords import MASK, hide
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


class Passwords(unittest.TestCase):
    def test_an_encoded_login_and_a_password_that_begins_like_a_port_are_hidden(self):
        self.assertEqual(hide("mssql:///?odbc_connect=UID%3Da%3BPWD%3Dsecret"), f"mssql:///?odbc_connect={MASK}")
        self.assertEqual(hide("redis://:123/ab@h/0"), f"redis://:{MASK}@h/0")
        self.assertEqual(hide("amqp://h:5672/a@b"), "amqp://h:5672/a@b")
