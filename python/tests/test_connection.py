"""What the report says of a broker's URL."""

import unittest
from random import Random

from celeriac.privacy.passwords import MASK, hide
from celeriac.redis import urls
from celeriac.report.connection import connection_facts
from celeriac.report.own_transport import parameters
from celery import Celery
from kombu import Connection

HOSTS = {"a": ("a", 6379), "b.c:1": ("b.c", 1), "10.0.0.1:2": ("10.0.0.1", 2), "[::1]:3": ("::1", 3)}


class Cluster(unittest.TestCase):
    def test_each_spelling_leads_to_the_nodes_that_it_names(self):
        dice = Random(1)
        for _ in range(200):
            scheme = dice.choice([*urls.SPELLINGS, "RedisCluster", "REDISS+CLUSTER"])
            login, password = dice.choice([("", None), (":p%40w@", "p@w"), ("me:a,b;c[d]@", "a,b;c[d]")])
            hosts = dice.sample(list(HOSTS), dice.randint(1, 3))
            nodes = [HOSTS[host] for host in hosts]
            each = [f"{scheme}://{login}{host}{dice.choice(['', '/', '/0'])}" for host in hosts]
            url = dice.choice([f"{scheme}://{login}{','.join(hosts)}", ";".join(each), "; ".join(each) + ";"])
            has_tls = scheme.lower().startswith("rediss")
            with self.subTest(url):
                app = Celery(broker=dice.choice([url, each]), backend=url, set_as_current=False)
                connection = app.connection().clone()
                for given in parameters(connection, connection.transport.Channel), app.backend.connparams:
                    self.assertEqual((list(given["cluster"].given), given["password"]), (nodes, password))
                    self.assertEqual((given.get("ssl_check_hostname", False), given["db"]), (has_tls, 0))
                self.assertNotIn("a,b", app.backend.as_uri() + connection.as_uri())
                self.assertIsNone(connection_facts(app.connection, [])["refusal"])

    def test_no_other_spelling_has_an_address(self):
        for rest in "cluster://", "+cluster://:7000", "+clusters://a", "cluster://a/1", "cluster://a,":
            url = f"redis{rest}"
            self.assertRaises(ValueError, Connection, url)
            self.assertRaises(ValueError, getattr, Celery(backend=url, set_as_current=False), "backend")

    def test_all_keys_share_a_hash_tag(self):
        options = {}, {"hash_tag": "a"}, {"hash_tag": "{a}", "global_keyprefix": "b"}
        self.assertEqual(list(map(urls.prefix_of, options)), ["{celeriac}", "{a}", "{a}b"])
        self.assertRaisesRegex(ValueError, "hash tag", urls.prefix_of, {"global_keyprefix": "{}a"})


class Passwords(unittest.TestCase):
    def test_an_encoded_login_and_a_password_that_begins_like_a_port_are_hidden(self):
        self.assertEqual(hide("mssql:///?odbc_connect=UID%3Da%3BPWD%3Dsecret"), f"mssql:///?odbc_connect={MASK}")
        self.assertEqual(hide("redis://:123/ab@h/0"), f"redis://:{MASK}@h/0")
        self.assertEqual(hide("amqp://h:5672/a@b"), "amqp://h:5672/a@b")
