"""`celeriac_send_in_transaction`, and the snippets of the guides."""

import re
import sys
import threading
from contextlib import ExitStack, contextmanager
from importlib.util import find_spec
from types import SimpleNamespace
from unittest import skipUnless
from unittest.mock import patch

import psycopg
from celeriac.postgres import TransactionError
from celeriac.postgres.transactions import callbacks, setting
from django.db import connection, transaction
from fixture import HERE
from kombu.exceptions import EncodeError
from senders import KEPT, DjangoTask, Project, Senders

SETTING = {"celeriac_send_in_transaction": True}
needs_django_task = skipUnless(DjangoTask, "delay_on_commit needs Celery 5.4")


@needs_django_task
class Calls(Senders):
    def setUp(self):
        super().setUp()
        self.django = self.caller("Django")

    def test_both_methods_store_their_task_before_the_commit(self):
        class Tagging(DjangoTask):
            def delay(self, word):
                return super().delay(word.lower())

        def send(word):
            self.note.delay_on_commit(word.upper())
            self.note.apply_async_on_commit([word], countdown=60)
            self.assertEqual((self.take(), connection.run_on_commit), ([], []))

        self.app(base=Tagging, **SETTING)
        self.nest(self.django, send)
        self.assertEqual(self.take(), [word for word in KEPT for _ in range(2)])

    def test_with_the_setting_off_or_without_a_transaction_they_are_celery_s(self):
        self.app(celeriac_send_in_transaction=False)
        with transaction.atomic():
            self.note.delay_on_commit("later")
            self.assertEqual(len(connection.run_on_commit), 1)
        self.app(**SETTING)
        self.note.delay_on_commit("at once")
        self.assertEqual(self.take(), ["later", "at once"])

    def test_a_transaction_that_has_to_roll_back_drops_the_task(self):
        self.app(**SETTING).send_task("note", ["plain"])
        with transaction.atomic():
            transaction.set_rollback(True)
            self.note.delay_on_commit("dropped")
        self.assertEqual(self.take(), ["plain"])

    def test_a_task_that_waits_for_the_commit_by_itself_gets_a_warning(self):
        class Waiting(DjangoTask):
            def apply_async(self, *args, **options):
                send = self.apply_async_on_commit if connection.in_atomic_block else super().apply_async
                return send(*args, **options)

        self.app(base=Waiting, **SETTING)
        with self.assertLogs("celeriac.postgres") as logs, transaction.atomic():
            self.note.delay_on_commit("a")
        self.assertEqual(self.take(), ["a"])
        self.assertIn("has no effect on note", logs.output[0])

    def test_a_task_stays_behind_the_callbacks_that_came_before_it(self):
        def note_ready():
            ready.append(self.sql("SELECT task_id FROM @.message WHERE due_at IS NULL ORDER BY id"))

        self.app(**SETTING)
        ready = []
        with patch.object(callbacks, "LONGEST", 3600), transaction.atomic():
            self.note.apply_async_on_commit(["a"], task_id="first")
            transaction.on_commit(note_ready)
            self.note.apply_async_on_commit(["a"], task_id="second")
            self.note.apply_async_on_commit(["a"], task_id="second", countdown=60)
            transaction.on_commit(note_ready)
        self.assertEqual(ready, [["first"], ["first", "second"]])

    def test_a_callback_that_fails_only_delays_the_task(self):
        self.app(**SETTING)
        with self.assertRaises(ZeroDivisionError), transaction.atomic():
            transaction.on_commit(lambda: 1 / 0)
            self.note.delay_on_commit("a")
        self.assertEqual(self.sql("SELECT due_at <= now() + interval '5 s' FROM @.message"), [True])

    def test_a_task_that_takes_a_lock_when_it_sends_waits_for_the_commit(self):
        class Once(DjangoTask):
            pass

        class Own(DjangoTask):
            send_in_transaction = False

        self.app(base=Own, **SETTING)
        with transaction.atomic():
            self.note.delay_on_commit("own")
            self.assertEqual(len(connection.run_on_commit), 1)
        self.app(base=Once, **SETTING)
        library = patch.dict(sys.modules, celery_once=SimpleNamespace(QueueOnce=Once))
        with library, self.assertLogs("celeriac.postgres") as logs, transaction.atomic():
            self.note.delay_on_commit("once")
            self.assertEqual(len(connection.run_on_commit), 1)
        self.assertEqual(self.take(), ["own", "once"])
        self.assertIn("would leave the lock", logs.output[0])

    def test_another_broker_fails_the_first_call(self):
        self.app(self.redis(), **SETTING)
        self.assertRaisesRegex(TransactionError, "needs PostgreSQL", self.note.delay_on_commit, "a")


@needs_django_task
class WithoutSetting(Senders):
    def setUp(self):
        super().setUp()
        self.django = self.caller("Django")

    def assert_waits_for_commit(self, obstacle=ExitStack):
        with transaction.atomic(), obstacle():
            self.note.delay_on_commit("later")
            self.assertEqual(len(connection.run_on_commit), 1)
        self.assertEqual(self.take(), ["later"])

    def test_the_task_is_stored_before_the_commit(self):
        def send(word):
            self.note.delay_on_commit(word)
            self.assertEqual(connection.run_on_commit, [])

        self.app()
        with patch.object(setting, "MAX_WAIT", 3600):
            self.nest(self.django, send)
        self.assertEqual(self.take(), KEPT)

    def test_an_own_method_and_a_read_only_transaction_leave_it_to_celery(self):
        class Own(DjangoTask):
            def apply_async(self, *args, **options):
                return super().apply_async(*args, **options)

        self.app(base=Own)
        self.assert_waits_for_commit()
        self.app()
        self.assert_waits_for_commit(lambda: connection.cursor().execute("SET TRANSACTION READ ONLY"))

    def test_a_mock_gets_no_call_that_is_rolled_back(self):
        app = self.app()
        with patch.object(app, "send_task") as send, transaction.atomic():
            self.note.delay_on_commit("undone")
            transaction.set_rollback(True)
        send.assert_not_called()

    def test_seconds_count_from_the_commit(self):
        self.app()
        for options in {"countdown": 60}, {"expires": 60}:
            with transaction.atomic():
                self.note.apply_async_on_commit(["later"], **options)
                self.assertEqual(len(connection.run_on_commit), 1)
                transaction.set_rollback(True)
        self.note.expires = 60
        self.assert_waits_for_commit()

    def test_a_long_transaction_keeps_the_task_behind_earlier_callbacks(self):
        def note_waiting():
            waiting.extend(self.sql("SELECT due_at > now() + interval '30 min' FROM @.message"))

        self.app()
        waiting = []
        with patch.object(setting, "MAX_WAIT", 3600), transaction.atomic():
            transaction.on_commit(note_waiting)
            self.note.delay_on_commit("a")
            connection.run_on_commit[-1][1].start -= 3600  # an hour passes
        self.assertEqual((waiting, self.sql("SELECT due_at IS NULL FROM @.message")), ([True], [True]))

    def test_under_a_snapshot_earlier_callbacks_leave_it_to_celery(self):
        self.app().send_task("note", ["plain"])
        self.take()
        with transaction.atomic():
            connection.cursor().execute("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")
            transaction.on_commit(lambda: self.assertEqual(self.sql("SELECT id FROM @.message"), []))
            self.note.delay_on_commit("later")
        self.assertEqual(self.take(), ["later"])

    def test_so_they_do_for_a_role_that_may_only_insert(self):
        self.app().send_task("note", ["plain"])
        self.take()
        self.sql("CREATE ROLE @; GRANT USAGE ON SCHEMA @ TO @; GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA @ TO @")
        self.sql("GRANT SELECT, INSERT ON ALL TABLES IN SCHEMA @ TO @")
        with transaction.atomic():
            connection.cursor().execute(f"SET LOCAL ROLE {self.schema}")
            transaction.on_commit(lambda: self.assertEqual(self.sql("SELECT id FROM @.message"), []))
            self.note.delay_on_commit("later")
        self.assertEqual(self.take(), ["later"])

    def test_a_wrong_argument_fails_after_the_commit(self):
        self.app()
        committed = []
        with self.assertRaises(EncodeError), transaction.atomic():
            transaction.on_commit(lambda: committed.append(True))
            self.note.delay_on_commit(object())
        self.assertEqual(committed, [True])

    def test_it_gives_up_what_only_its_commit_may_free(self):
        @contextmanager
        def silent_broker():
            proxy.dead.update(proxy.sockets)
            yield

        @contextmanager
        def busy_connection():
            lock, is_held, is_over = self.broker().server.lock, threading.Event(), threading.Event()
            threading.Thread(target=lambda: (lock.acquire(), is_held.set(), is_over.wait(), lock.release())).start()
            is_held.wait()
            yield
            is_over.set()

        @contextmanager
        def empty_pool():
            with ExitStack() as held:
                for _ in range(app.pool.limit):
                    held.enter_context(app.pool.acquire())
                yield

        proxy = self.proxy()
        app = self.app(self.url(proxy.url))
        with patch.object(setting, "MAX_WAIT", 0.1):
            for obstacle in silent_broker, busy_connection, empty_pool:
                self.broker().server.open()
                self.broker().identity = self.broker().identity if obstacle is empty_pool else ()
                self.assert_waits_for_commit(obstacle)


class Guides(Project):
    def snippets(self, page):
        text = (HERE.parents[2] / "docs/guides" / page).read_text()
        return dict(re.findall(r"^```python\n# (.*?)\n(.*?)^```$", text, re.M | re.S))

    def assert_one_transaction_wrote(self, table):
        with psycopg.connect(self.database) as database:
            both = f"SELECT FROM {table} AS data, celeriac.message AS task WHERE data.xmin = task.xmin"
            self.assertEqual(database.execute(both).rowcount, 1)

    @needs_django_task
    def test_django(self):
        snippet = self.snippets("django.md")["proj/shop/signup.py"]
        self.exits(0, sys.executable, "-m", "django", "migrate")
        self.exits(0, sys.executable, "-m", "django", "shell", "-c", snippet)
        self.assert_one_transaction_wrote("auth_user")

    @skipUnless(find_spec("fastapi") and find_spec("asyncpg"), "FastAPI or asyncpg is not installed")
    def test_fastapi(self):
        files = self.snippets("async.md")
        before, _, rest = files["web.py"].partition('@api.post("/orders")')
        files["web.py"] = before + files["web.py, in place of place_order"] + rest[rest.index("@api") :]
        for name in ("db.py", "tasks.py", "web.py"):
            (self.folder / name).write_text(files[name])
        variables = {"CELERY_BROKER_URL": self.database, "DJANGO_SETTINGS_MODULE": ""}
        variables["DATABASE_URL"] = self.database.replace("postgresql:", "postgresql+asyncpg:")
        request = "import fastapi.testclient as t, web; print(t.TestClient(web.api).post('/orders?cents=1').text)"
        self.exits(0, sys.executable, "db.py", **variables)
        self.assertIn('{"id":1}', self.exits(0, sys.executable, "-c", request, **variables))
        self.assert_one_transaction_wrote("orders")
