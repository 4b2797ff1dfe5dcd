"""Groups, chords and chains are stored in few commits. Rows with the same `xmin` have shared one."""

import subprocess
import sys
from contextlib import ExitStack, contextmanager
from importlib.util import find_spec
from unittest import skipUnless
from unittest.mock import patch

from celeriac.postgres.batches import batch, worker
from celeriac.postgres.errors import Lost
from celery import Celery, Signature, Task, chain, chord, group, signals
from fixture import DEADLINE, HERE, POOLED, eventually
from kombu import Exchange, Producer, Queue
from kombu.exceptions import EncodeError, OperationalError
from senders import Senders

GREEN = """
import celeriac, gevent.monkey; gevent.monkey.patch_all()
import sys, time
from celery import Celery, group
app = Celery(broker=sys.argv[1])
def members():
    yield from (app.signature("note", [n]) for n in range(9))
    while not app.connection().default_channel.queue_declare("celery").message_count:
        time.sleep(0.01)
group(members()).delay()
"""


class Batches(Senders):
    def setUp(self):
        super().setUp()
        self.change(batch, "MAX_AGE", DEADLINE)
        self.change(batch, "PAUSE", DEADLINE)

    def change(self, *what):
        patcher = patch.object(*what)
        patcher.start()
        self.addCleanup(patcher.stop)

    def group(self, count):
        return group(self.note.s(n) for n in range(count))

    def commits(self):
        """How many tasks each has stored."""
        return self.sql("SELECT count(*) FROM @.message WHERE task_id <> '' GROUP BY xmin::text ORDER BY min(id)")

    def stored(self):
        return sum(self.commits())

    def receive(self, signal, receiver):
        signal.connect(receiver, weak=False)
        self.addCleanup(signal.disconnect, receiver)

    @contextmanager
    def losing(self, answers=0, calls=0):
        """The server stores the first batches without an answer, and then does not get some."""
        server, attempts = self.broker().server, []
        call = server.call

        def lose(sql, *values, **options):
            if "send_all" not in sql:
                return call(sql, *values, **options)
            attempts.append(sql)
            if not answers < len(attempts) <= answers + calls:
                row = call(sql, *values, **options)
            if len(attempts) <= answers + calls:
                raise Lost("cut")
            return row

        with patch.object(server, "call", lose):
            yield attempts


class Groups(Batches):
    def test_a_batch_is_bounded_in_rows_bytes_and_age(self):
        self.app()
        self.group(450).delay()
        self.assertEqual((self.commits(), self.take()), ([200, 200, 50], list(range(450))))
        group(self.note.s("x" * size) for size in (600_000, 600_000, 1, 2_000_000, 1)).delay()
        self.assertEqual((self.commits(), len(self.take())), ([2, 1, 1, 1], 5))
        self.change(batch, "MAX_AGE", 0)
        self.group(3).delay()
        self.assertEqual(self.commits(), [1, 1, 1])

    def test_nested_workflows_and_events_share_it(self):
        self.app(self.url(POOLED), task_send_sent_event=True)
        Queue("events", Exchange("celeryev", "topic"), "#").declare(channel=self.connect().default_channel)
        group(self.note.s(0), self.note.s(1) | self.note.s(), chain(self.note.s(2)), self.note.s(3)).delay()
        self.assertEqual((self.commits(), self.take()), ([1, 3], [0, 1, 2, 3]))  # the first event tries its exchange
        self.assertEqual(self.sql("SELECT count(*) FROM @.message WHERE queue = 'events'"), [4])

    def test_a_generator_can_wait_for_its_earlier_tasks(self):
        def members():
            yield from (self.note.s(n) for n in range(9))
            eventually(self.stored)

        self.app()
        self.change(batch, "PAUSE", 0.01)
        with self.losing(calls=1):
            group(members()).delay()
        self.assertEqual(self.take(), list(range(9)))

    @skipUnless(find_spec("gevent"), "needs gevent")
    def test_a_generator_can_wait_under_gevent(self):
        subprocess.run([sys.executable, "-c", GREEN, self.url()], cwd=HERE.parents[1], timeout=DEADLINE, check=True)
        self.assertEqual(self.take(), list(range(9)))

    def test_the_sends_of_the_app_are_stored_at_once_and_in_order(self):
        def send(word, workflow=lambda one: one):
            workflow(self.note.s(word)).delay()
            seen.append(self.take())

        def members():
            yield from (self.note.s(n) for n in range(9))
            send("generator")
            send("its group", group)

        def route(name, args, *_, **__):
            return send("router") if args == (1,) else None

        self.app(task_routes=[route])
        self.receive(signals.before_task_publish, lambda body, **_: body[0] == (2,) and send("receiver"))
        seen = []
        group(members()).delay()
        self.assertEqual(seen[:2], [[0, "router"], [1, "receiver"]])
        self.assertEqual((seen[2][0], seen[2][-1], seen[3]), (2, "generator", ["its group"]))
        self.assertEqual(seen[2][:-1] + self.take(), list(range(2, 9)))

    def test_code_that_follows_a_send_finds_its_task(self):
        class Own(Task):
            def apply_async(_, *args, **options):
                result = super().apply_async(*args, **options)
                seen.append(self.take())
                return result

        self.app(base=Own)
        seen = []
        self.group(2).delay()
        self.app()
        self.receive(signals.after_task_publish, lambda **_: seen.append(self.take()))
        self.group(2).delay()
        self.assertEqual(seen, [[0], [1]] * 2)

    def test_a_signature_or_a_producer_with_its_own_send_finds_its_task(self):
        def looking(original):
            return lambda *args, **options: (original(*args, **options), seen.append(self.take()))[0]

        for owner, name in (Signature, "apply_async"), (Celery, "send_task"), (Producer, "publish"):
            self.app()
            seen = []
            with self.subTest(name), patch.object(owner, name, looking(getattr(owner, name))):
                self.group(2).delay()
                self.assertEqual(seen, [[0], [1]])

    def test_it_is_a_fast_path(self):
        for settings in {"celeriac_fast_paths": False}, {"celeriac_delivery": "celery"}:
            self.app().conf.update(settings)
            self.group(3).delay()
            self.assertEqual((self.commits(), self.take()), ([1, 1, 1], [0, 1, 2]))

    def test_a_bad_task_stops_the_group_where_celery_does(self):
        self.app()
        with self.assertRaises(EncodeError):
            group(self.note.s(0), self.note.s(1), self.note.s(object()), self.note.s(3)).delay()
        self.assertEqual(self.take(), [0, 1])
        unrouted = self.note.s(2).set(exchange="none", exchange_type="topic", routing_key="key")
        with self.assertRaisesRegex(OperationalError, "no exchange none"):
            group(self.note.s(0), self.note.s(1), unrouted, self.note.s(3)).delay()
        self.assertEqual(self.take(), [0, 1])
        self.sql("ALTER TABLE @.message ADD CHECK (1 / (task_id <> 'bad')::integer = 1)")
        with self.assertRaisesRegex(OperationalError, "does not accept"):
            group(self.note.s(0), self.note.s(1), self.note.s(2).set(task_id="bad"), self.note.s(3)).delay()
        self.assertEqual(self.take(), [0, 1])

    def test_a_lost_answer_doubles_no_task(self):
        self.app()
        with self.losing(answers=1):
            self.group(250).delay()
        self.assertEqual(self.take(), list(range(250)))

    def test_the_thread_and_the_sender_store_each_task_once(self):
        self.app().backend_cls = "disabled"
        self.change(batch, "PAUSE", 0.001)
        self.change(batch, "MAX_ROWS", 20)
        with self.losing(answers=1):
            self.group(1000).delay()
        self.assertEqual(self.take(), list(range(1000)))

    def test_an_outage_has_the_policy_and_the_error_of_a_single_send(self):
        self.app()
        self.change(worker, "note_outcome", (outcomes := []).append)
        for options in {}, {"retry_policy": {"max_retries": 6}}, {"retry": False}:
            counts = []
            for signature in self.note.s(0), self.group(3), self.group(250):
                with self.losing(calls=99) as attempts, self.assertRaisesRegex(OperationalError, "cut"):
                    signature.apply_async(**options)
                counts.append(len(attempts))
            self.assertEqual((len(set(counts)), self.take()), (1, []), counts)
        self.group(3).delay()
        self.assertEqual([type(one) for one in outcomes], [OperationalError] * 4 + [type(None)])

    def test_it_waits_for_a_server_that_returns(self):
        def members():
            yield from (self.note.s(n) for n in range(9))
            proxy.go_away()

        def errback(*_):
            proxy.is_away = False

        self.app((proxy := self.proxy()).url + self.url("")).backend_cls = "disabled"  # `rpc://` would wait for ever
        group(members()).apply_async(retry_policy={"errback": errback})
        self.assertEqual(self.take(), list(range(9)))

    def test_the_end_of_a_task_sends_each_by_itself(self):
        self.app()
        self.change(worker, "is_ending", lambda: True)
        self.group(3).delay()
        self.assertEqual(self.commits(), [1, 1, 1])


class Writes(Batches):
    def app(self, url=None):
        app = super().app(url, result_backend=url or self.url())
        self.quiet = app.task(name="quiet", ignore_result=True, shared=False)(self.note.run)
        return app

    def chord(self):
        return chord(self.group(3), self.note.s())

    def announced(self):
        return self.sql("SELECT id FROM @.result WHERE state IS NULL")

    def test_a_chord_is_one_commit(self):
        self.app()
        result = self.chord().delay()
        tables = " UNION ".join(f"SELECT xmin::text FROM @.{table}" for table in ("message", "chord", "result"))
        self.assertEqual((len(self.sql(tables)), self.sql("SELECT size FROM @.chord"), self.stored()), (1, [3], 3))
        self.assertEqual((self.announced(), result.state), ([result.id], "PENDING"))

    def test_the_id_of_a_workflow_is_known_unless_its_result_is_ignored(self):
        app = self.app()
        first, last = self.note.s(0), app.signature("last")
        for workflow in first | last, self.group(2) | last, first | self.group(2) | self.note.s() | last:
            task = f"SELECT name || ' ' || status FROM @.task WHERE id = '{workflow.delay().id}'"
            self.assertEqual(self.sql(task), ["last waiting"])
        self.sql("DELETE FROM @.result")
        ignored = last.clone(ignore_result=True)
        for workflow in chain(first), first | self.quiet.s(), first | ignored, first | self.group(2):
            workflow.delay()
        chord(self.group(2))(self.quiet.s())
        self.assertEqual(self.announced(), [])

    def test_an_announcement_outlasts_results_also_without_fast_paths(self):
        self.app().conf.celeriac_fast_paths = False
        self.chord().delay()
        self.assertEqual(self.commits(), [1, 1, 1])
        self.assertEqual(self.sql("SELECT expires_at > now() + interval '30 days' FROM @.result"), [True])

    def test_a_generator_can_restore_the_group_that_it_has_saved(self):
        def members():
            yield from (self.note.s(n) for n in range(9))
            app.GroupResult("saved", [app.AsyncResult("one")]).save()
            self.assertEqual(self.sql("SELECT id FROM @.saved_group"), ["saved"])

        app = self.app()
        group(members()).delay()

    def test_a_transaction_has_the_writes_of_its_chord(self):
        def check(caller):
            for commits in (False, True):
                with caller.transaction(commits):
                    result = caller.send(self.chord())
                self.assertEqual(self.sql("DELETE FROM @.chord RETURNING size"), [3] * commits)
                self.assertEqual(self.sql("DELETE FROM @.result RETURNING id"), [result.id] * commits)
                self.assertEqual(self.take(), [0, 1, 2] * commits)

        self.app()
        self.for_each(check, ("psycopg", "async psycopg"))

    def test_serializable_callers_with_all_connections_of_a_pooler_send_chords(self):
        self.connect().connect().client.close()
        self.app(self.url(POOLED))
        callers = [self.caller(url=POOLED) for _ in range(3)]
        with ExitStack() as transactions:
            for caller in callers:
                transactions.enter_context(caller.transaction())
                caller.execute("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE; SELECT 1")
            for caller in callers:
                caller.send(self.chord())
        self.assertEqual(self.sql("SELECT size FROM @.chord"), [3] * 3)

    def test_a_transaction_locks_no_row_of_an_id_that_may_be_in_use(self):
        self.app()
        with (caller := self.caller()).transaction():
            caller.send(self.note.s(0) | self.note.s(), task_id="order-42")
            self.sql("SET lock_timeout = '5s'")
            self.sql("INSERT INTO @.result (id, stored_at, details, meta) VALUES ('order-42', now(), '', '')")

    def test_a_role_that_only_sends_needs_no_right_on_the_store(self):
        self.app().send_task("note", ["first"])
        self.sql("CREATE ROLE @; GRANT USAGE ON SCHEMA @ TO @; GRANT INSERT ON @.message TO @")
        self.sql("GRANT SELECT ON @.binding, @.exchange, @.queue, @.pending_revoke, @.revocation TO @")
        with (caller := self.caller()).transaction():
            caller.execute(f"SET ROLE {self.schema}")
            for signature in self.note.s("plain"), self.note.s("chain") | self.note.s(), self.chord():
                caller.send(signature)
        self.assertEqual(self.take(), ["first", "plain", "chain", 0, 1, 2])
        self.assertEqual(self.sql("SELECT size FROM @.chord"), [3])
