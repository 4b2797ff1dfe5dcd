"""Each check of TLS that is off has a warning, and the setting that the warning names ends it."""

import ssl
import unittest
from functools import partial

from celeriac.report.connection import connection_facts
from celery import Celery
from kombu import Connection

NAMED = {"server_hostname": None}
STRICT = {"ssl_check_hostname": True, "ssl_min_version": ssl.TLSVersion.TLSv1_2}
OWN = {**STRICT, "ssl_ca_certs": "/ca.pem"}
CONTEXT = {"cafile": "/ca.pem", "check_hostname": True}

#: The scheme, `broker_use_ssl`, the transport options, and what the warning says to set, if there is one.
SETUPS = [
    ("amqps", True, {}, None),
    ("amqp", {"ca_certs": "/ca.pem"}, {}, None),
    ("amqp", {"ssl_version": ssl.PROTOCOL_TLSv1_2}, {}, None),
    ("amqp", {**NAMED, "context": {**CONTEXT, "check_hostname": False}}, {}, "check_hostname"),
    ("amqp", {**NAMED, "context": CONTEXT, "ca_certs": "/other.pem"}, {}, "cafile"),
    ("amqp", NAMED, {"ssl": False}, "only broker_use_ssl"),
    ("amqp", {**NAMED, "context": CONTEXT}, {}, None),
    ("amqp", NAMED, {}, None),
    ("amqp", {"cert_reqs": ssl.CERT_NONE}, {}, None),
    ("redis", {**STRICT, "ssl_cert_reqs": None}, {}, "ssl_cert_reqs"),
    ("redis", {**STRICT, "ssl_check_hostname": False}, {}, "ssl_check_hostname"),
    ("redis", {**STRICT, "ssl_min_version": ssl.TLSVersion.TLSv1_1}, {}, "ssl_min_version"),
    ("redis", OWN, {}, "trust_default_authorities"),
    ("redis", OWN, {"trust_default_authorities": False}, None),
    ("redis", OWN, {"trust_default_authorities": True}, None),
    ("redis", STRICT, {}, None),
    ("sentinel", False, {"sentinel_kwargs": OWN}, "ssl=True"),
    ("sentinel", False, {"sentinel_kwargs": {**OWN, "ssl": True}}, "trust_default_authorities"),
    ("sentinel", False, {"sentinel_kwargs": {**OWN, "ssl": True}, "trust_default_authorities": False}, None),
]


class Defaults(unittest.TestCase):
    def test_each_spelling_of_tls_verifies_the_certificate_and_the_name(self):
        for scheme, tls in ("rediss", False), ("redis", True), ("sentinel", True), ("amqps", False), ("amqp", True):
            with self.subTest(scheme=scheme):
                found = connection_facts(partial(Connection, f"{scheme}://host", ssl=tls), [])["ssl"]
                self.assertEqual((found["ssl_cert_reqs"], found["ssl_check_hostname"]), ("required", True))
                self.assertNotIn("ssl_server_hostname", found)
        store = Celery(backend="rediss://host?ssl_cert_reqs=required", set_as_current=False).backend
        self.assertIs(store.connparams["ssl_check_hostname"], True)

    def test_a_copy_expects_the_name_of_the_server_that_it_fails_over_to(self):
        for given, expected in ({}, "two"), ({"server_hostname": "all"}, "all"):
            connection = Connection("amqps://one;amqps://two", ssl=given).clone()
            connection.switch("amqps://two")
            self.assertEqual(connection.ssl["server_hostname"], expected)

    def test_the_app_can_turn_the_checks_off(self):
        self.assertIs(Connection("rediss://host?ssl_check_hostname=false").ssl["ssl_check_hostname"], False)
        self.assertEqual(Connection("rediss://host?ssl_cert_reqs=none").ssl, {"ssl_cert_reqs": ssl.CERT_NONE})
        self.assertEqual(Connection("amqps://host", ssl={"cert_reqs": 0}).ssl, {"cert_reqs": ssl.CERT_NONE})


class Warnings(unittest.TestCase):
    def test_a_warning_names_the_setting_that_restores_the_check(self):
        for scheme, tls, options, remedy in SETUPS:
            with self.subTest(scheme=scheme, tls=tls, options=options):
                notes = []
                connection_facts(partial(Connection, f"{scheme}://host", ssl=tls, transport_options=options), notes)
                self.assertEqual(len(notes), 1 if remedy else 0, notes)
                for note in notes:
                    self.assertIn(remedy, note.partition("; set ")[2])
