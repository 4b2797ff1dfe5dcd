"""The project's own tests. The broker follows them to their database."""

from unittest.mock import patch

from celeriac.postgres import send_in
from django.db import connection, transaction
from django.test import SimpleTestCase, TestCase, TransactionTestCase

from shop import app
from shop.tasks import note


def sent():
    with app.connection_for_read() as broker:
        messages = iter(lambda: broker.default_channel.basic_get("celery", no_ack=True), None)
        return [message.decode()[0][0] for message in messages]


def send():
    with transaction.atomic():
        note.delay_on_commit("a")
        send_in(connection, note.s("b"))
    with transaction.atomic():
        note.delay_on_commit("rolled back")
        send_in(connection, note.s("rolled back"))
        transaction.set_rollback(True)


class Uncommitted(TestCase):
    def test_callbacks(self):
        with self.captureOnCommitCallbacks(execute=True):
            send()
        self.assertEqual(sent(), ["a", "b"])

    def test_mock(self):
        with patch.object(note, "delay") as delay, self.captureOnCommitCallbacks(execute=True):
            note.delay_on_commit("a")
            delay.assert_not_called()
        delay.assert_called_once_with("a")


class Committed(TransactionTestCase):
    def test_commit(self):
        send()
        self.assertEqual(sent(), ["a", "b"])

    def test_the_tasks_are_rows_of_the_test_database(self):
        with transaction.atomic(), connection.cursor() as cursor:
            note.delay_on_commit("a")
            cursor.execute("SELECT count(*) FROM celeriac.message")
            self.assertEqual(cursor.fetchone(), (1,))
        self.assertEqual(sent(), ["a"])

    def test_zz_a_task_is_left(self):
        note.delay("left")


class WithoutDatabase(SimpleTestCase):
    def test_send(self):
        note.apply_async(["nowhere"], queue="other")
