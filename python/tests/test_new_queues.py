"""The first tasks of a queue in SQLite."""

import sqlite3
import tempfile
import unittest
from contextlib import closing

import celeriac  # noqa: F401 (the import installs the change)
from kombu import Connection
from sqlalchemy import Table, event
from sqlalchemy.schema import CreateTable


class NewQueues(unittest.TestCase):
    def test_a_message_is_sent_if_another_process_has_just_created_its_queue(self):
        with tempfile.TemporaryDirectory() as folder, Connection(f"sqla+sqlite:///{folder}/broker.db") as connection:

            def create(*_):
                with closing(sqlite3.connect(f"{folder}/broker.db")) as other, other:
                    other.execute("INSERT INTO kombu_queue (name) VALUES ('new')")

            event.listen(connection.default_channel.session, "before_flush", create, once=True)
            with connection.SimpleQueue("new", no_ack=True) as queue:
                queue.put("first")
                self.assertEqual(queue.get_nowait().payload, "first")

    def test_a_message_is_sent_if_another_process_has_just_created_each_table(self):
        with tempfile.TemporaryDirectory() as folder, Connection(f"sqla+sqlite:///{folder}/broker.db") as connection:

            def create(table, own, **_):
                with closing(sqlite3.connect(f"{folder}/broker.db")) as other, other:
                    other.execute(str(CreateTable(table).compile(own)))

            event.listen(Table, "before_create", create)
            self.addCleanup(event.remove, Table, "before_create", create)
            with connection.SimpleQueue("new", no_ack=True) as queue:
                queue.put("first")
                self.assertEqual(queue.get_nowait().payload, "first")
