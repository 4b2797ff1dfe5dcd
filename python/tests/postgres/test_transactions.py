"""`send_in` with each kind of caller. `STANDBY_URL` leads to a replica."""

import asyncio
import os
import subprocess
import sys
import threading
from contextlib import ExitStack, closing
from importlib.util import find_spec
from unittest import skipUnless
from unittest.mock import patch

import psycopg
from callers import ALCHEMY, KINDS, Alchemy
from celeriac import aio
from celeriac.postgres import TransactionError, commits, send_in
from celeriac.resumable import orm_hooks
from celery import Task, chord, group, signals
from celery.contrib.testing.worker import start_worker
from fixture import DEADLINE, DIRECT, HERE, POOLED, eventually
from kombu import Exchange, Queue
from kombu.common import Broadcast
from senders import KEPT, Senders
from sqlalchemy.orm import Session

BOTH = ("psycopg", "async psycopg")


class Commits(Senders):
    def test_a_task_exists_exactly_if_its_transaction_commits(self):
        def check(caller):
            self.nest(caller, lambda word: (caller.send(self.note.s(word)), self.assertEqual(self.take(), [])))
            self.assertEqual(self.take(), KEPT)

        self.app()
        self.for_each(check)
        self.app(self.url(POOLED))
        self.for_each(check, ["Django", *BOTH], POOLED)

    def test_names_beyond_ascii_fit_a_database_without_an_encoding(self):
        self.sql("CREATE DATABASE @ TEMPLATE template0 ENCODING SQL_ASCII LOCALE 'C'")
        self.app(self.url(more=f"&dbname={self.schema}"))
        with psycopg.connect(DIRECT, dbname=self.schema) as connection:
            send_in(connection, self.note.s("word"), queue="café", task_id="é")
            rows = connection.execute(f"SELECT queue, task_id FROM {self.schema}.message").fetchall()
        self.assertEqual(rows, [("café".encode(), "é".encode())])

    def test_its_row_is_that_of_a_plain_send(self):
        topic = Exchange("topic", "topic")
        queues = [Queue(name, topic, key, max_priority=5) for name, key in (("x", "a.*"), ("y", "#"), ("z", "b"))]
        app = self.app(self.url(more="&priority_order=highest_first"), task_queues=[*queues, Broadcast("all")])
        columns = "(queue, priority, due_at, task_id, stamps, body, convert_from(envelope, 'UTF8')::jsonb -> 'headers')"
        rows = f"WITH gone AS (DELETE FROM @.message RETURNING *) SELECT {columns}::text FROM gone ORDER BY queue"
        with app.connection_for_write() as connection:
            for queue in app.amqp.queues.values():
                queue.declare(channel=connection.default_channel)
        routes = ({"queue": "x", "routing_key": "a.b"}, 2), ({"queue": "all"}, 1), ({"queue": "new"}, 1)
        caller, later = self.caller(), {"eta": "2100-01-01T00:00:00+00:00", "task_id": "id", "priority": 9}
        for level in ("READ COMMITTED", "REPEATABLE READ"):
            for route, copies in routes:
                signature = self.note.s("word")
                signature.stamp(customer="ü")
                signature.apply_async(**route, **later)
                plain = self.sql(rows)
                with caller.transaction():
                    caller.execute(f"SET TRANSACTION ISOLATION LEVEL {level}")
                    caller.send(signature, **route, **later)
                self.assertEqual((self.sql(rows), len(plain)), (plain, copies))

    def test_a_snapshot_that_is_older_than_a_route_loses_no_task(self):
        self.app()
        caller = self.caller()
        for level in ("REPEATABLE READ", "SERIALIZABLE"):
            with caller.transaction():
                caller.execute(f"SET TRANSACTION ISOLATION LEVEL {level}; SELECT 1")
                caller.send(self.note.s(level), queue=Queue(level, Exchange(level, "topic"), "key"))
            self.assertEqual((self.sql("SELECT queue FROM @.message"), self.take()), ([level], [level]))

    def test_a_snapshot_that_is_older_than_a_queue_loses_no_priority(self):
        def check(caller):
            queue = next(names)
            with caller.transaction():
                caller.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1")
                caller.send(self.note.s("last"), queue=queue, priority=9)
                caller.send(self.note.s("first"), queue=queue)
            self.assertEqual(self.sql("SELECT priority FROM @.message ORDER BY id"), [0, 9])
            self.assertEqual(self.take(), ["last", "first"])

        names = iter("ab")
        self.app(self.url(more="&priority_order=lowest_first"))
        self.for_each(check, BOTH)

    def test_a_group_is_stored_together_or_not_at_all(self):
        def check(caller):
            unrouted = self.note.s("b").set(exchange="none", exchange_type="topic", routing_key="key")
            with caller.transaction():
                with self.assertRaisesRegex(TransactionError, "no exchange none"):
                    caller.send(group(self.note.s("a"), unrouted))
                with self.assertRaisesRegex(Exception, "not JSON serializable"):
                    caller.send(group(self.note.s("a"), self.note.s(object())))
                caller.send(group(self.note.s(n) for n in range(20)))
            self.assertEqual(self.take(), list(range(20)))

        self.app()
        self.for_each(check, BOTH)

    def test_the_unlock_of_a_chord_belongs_to_the_call(self):
        def check(caller):
            for commits_it in (False, True):
                with caller.transaction(commits_it):
                    caller.send(chord([self.note.s("a"), self.note.s("b")], self.note.s()))
                self.assertEqual(self.take()[1:], ["a", "b"] if commits_it else [])

        self.app(result_backend=f"db+sqlite:///{self.folder}/results")
        self.for_each(check, BOTH)

    def test_events_and_the_tasks_of_others_do_not_join(self):
        class Busy(Task):
            def apply_async(_, args, *rest, **options):
                if args == ("own",):
                    sender.apply()
                return super().apply_async(args, *rest, **options)

        def on_publish(body, **_):
            if body[0] == ("own",):
                self.note.delay("of a receiver")

        def check(caller):
            with caller.transaction(commits=False):
                caller.send(self.note.s("own"))
                self.note.delay("plain")
            self.assertEqual(self.take(), ["of an eager task", "of a receiver", "plain"])
            eventually(lambda: not self.broker().commits.is_running.locked())
            self.assertEqual(len(self.sql("DELETE FROM @.message RETURNING id")), 4)

        app = self.app(base=Busy, task_send_sent_event=True)

        @app.task(shared=False)
        def sender():
            self.note.delay("of an eager task")

        Queue("events", Exchange("celeryev", "topic"), "#").declare(channel=self.connect().default_channel)
        signals.after_task_publish.connect(on_publish)
        self.addCleanup(signals.after_task_publish.disconnect, on_publish)
        self.for_each(check, BOTH)

    def test_callers_that_hold_all_connections_of_a_pooler_wait_for_no_other(self):
        self.connect().connect().client.close()
        Queue("events", Exchange("celeryev", "topic"), "#").declare(channel=self.connect().default_channel)
        # This process has not connected there yet, and the result store declares a queue for each call.
        self.app(self.url(POOLED, "&priority_order=highest_first"), task_send_sent_event=True)
        callers = [self.caller(url=POOLED) for _ in range(3)]
        routes = [{"queue": "new", "priority": 1}, {"queue": Queue("bound", Exchange("topics", "topic"), "a.b")}, {}]
        with ExitStack() as transactions:
            for caller in callers:
                transactions.enter_context(caller.transaction())
                caller.execute("SELECT 1")
            for caller, route in zip(callers, routes):
                caller.send(self.note.s("a"), **route)
        queues = self.sql("SELECT queue FROM @.message WHERE task_id <> '' ORDER BY id")
        self.assertEqual(queues, ["new", "bound", "celery"])
        eventually(lambda: self.sql("SELECT count(*) FROM @.message WHERE queue = 'events'") == [3])
        self.assertEqual(self.sql("SELECT exchange FROM @.binding WHERE queue = 'bound'"), ["topics"])

    def test_a_cancelled_call_sends_nothing(self):
        has_begun, may_go_on, has_ended = (threading.Event() for _ in range(3))

        class Slow(Task):
            def apply_async(_, *args, **options):
                has_begun.set()
                may_go_on.wait(DEADLINE)
                super().apply_async(*args, **options)
                has_ended.set()

        async def cancel():
            call = asyncio.ensure_future(aio.send_in(caller.connection, self.note.s("late")))
            await asyncio.to_thread(has_begun.wait, DEADLINE)
            call.cancel()
            await asyncio.wait([call])

        self.app(base=Slow)
        caller = self.caller("async psycopg")
        with caller.transaction():
            caller.wait(cancel())
            may_go_on.set()
            self.assertTrue(has_ended.wait(DEADLINE))
        self.assertEqual(self.take(), [])

    def test_an_open_transaction_blocks_nobody(self):
        app, one, other = self.app(), self.caller(), self.caller()
        with one.transaction():
            one.send(self.note.s("open"), task_id="same")
            with other.transaction():
                other.send(self.note.s("joined"), task_id="same")
            self.note.apply_async(["plain"], task_id="same")
            self.note.delay("purged")
            channel = self.connect().default_channel
            for word in ("joined", "plain"):
                message = channel.basic_get("celery")
                self.assertEqual(message.decode()[0], [word])
                message.ack()
            app.control.revoke("same")
            self.assertEqual(app.control.purge(), 1)
            channel.queue_delete("celery")
            self.sql("VACUUM @.message")
        self.assertEqual(self.take(), ["open"])

    def test_a_resumable_task_counts_it_as_a_write(self):
        self.app()
        caller, owners = self.caller("Django"), []
        orm_hooks.hook_django()
        with caller.transaction(), patch.object(orm_hooks, "on_change", owners.append):
            with patch.object(orm_hooks, "CURRENT"):
                caller.send(self.note.s("a"))
            self.assertEqual(len(owners), 1)


class Refusals(Senders):
    def refused(self, reason, first="SELECT 1", **options):
        def check(caller):
            with caller.transaction():
                caller.execute(first)
                self.assertRaisesRegex(TransactionError, reason, caller.send, self.note.s("a"), **options)
                caller.execute("SELECT 'it stays usable'")

        return check

    def test_a_connection_that_cannot_write_to_the_broker(self):
        self.app()
        other = DIRECT.removesuffix("postgres") + "template1"
        self.for_each(self.refused("leads to the database template1$"), url=other)
        self.for_each(self.refused("replica"), BOTH, os.environ["STANDBY_URL"])
        self.for_each(self.refused("read-only", "SET TRANSACTION READ ONLY"), BOTH)
        self.sql("CREATE ROLE @")
        for grant in ("USAGE ON SCHEMA @", "INSERT ON @.message", "SELECT ON ALL TABLES IN SCHEMA @"):
            self.for_each(self.refused("may not use the schema", f"SET ROLE {self.schema}"), BOTH)
            self.sql(f"GRANT {grant} TO @")
        with (caller := self.caller()).transaction():
            caller.execute(f"SET ROLE {self.schema}")
            caller.send(self.note.s("granted"))
        self.assertEqual(self.take(), ["granted"])
        with closing(Alchemy("sqlite://", Session)) as caller:
            self.refused("transaction of sqlite")(caller)

    def test_a_server_is_another_only_if_the_broker_says_so_again(self):
        self.app()
        broker, caller = self.broker(), self.caller()
        broker.server.open()
        broker.identity = (0, "postgres")
        with patch.object(broker.server, "call", return_value=broker.identity):
            self.refused("postgres of another server")(caller)
        with caller.transaction():
            caller.send(self.note.s("after a restart"))
        self.assertEqual(self.take(), ["after a restart"])

    def test_another_broker(self):
        self.app(self.redis())
        self.for_each(self.refused("needs PostgreSQL as the broker, and not redis"), BOTH)
        self.app()
        self.for_each(self.refused("not memory", connection=self.connect("memory://")), BOTH)
        self.for_each(self.refused("the same broker", connection=self.connect(f"{DIRECT}?schema=other")), BOTH)

    def test_autocommit_and_wrong_arguments(self):
        def check(caller):
            self.assertRaisesRegex(TransactionError, "autocommit", caller.send, self.note.s("a"))
            self.assertRaisesRegex(TypeError, "takes a signature", caller.send, self.note)

        self.app()
        self.for_each(check, ["Django", *BOTH])
        self.for_each(check, ALCHEMY, isolation_level="AUTOCOMMIT")
        plain, asynchronous = (self.caller(kind).connection for kind in BOTH)
        self.assertRaisesRegex(TypeError, "aio.send_in", send_in, asynchronous, self.note.s("a"))
        self.assertRaisesRegex(TypeError, "postgres.send_in", asyncio.run, aio.send_in(plain, self.note.s("a")))


class Wakeups(Senders):
    def listen(self):
        """Returns a function that waits for the name of the next queue."""
        self.app().send_task("note", ["the first send starts the sweeps"])
        listener = psycopg.connect(DIRECT, autocommit=True)
        self.addCleanup(listener.close)
        listener.execute(f"LISTEN {self.schema}")
        return lambda: [note.payload.split()[1] for note in listener.notifies(timeout=DEADLINE, stop_after=1)]

    def test_only_a_commit_notifies_and_then_the_thread_ends(self):
        next_queues, callers = self.listen(), [self.caller() for _ in range(3)]
        with callers[0].transaction():
            callers[0].send(self.note.s("a"), queue="slow")
            with callers[1].transaction(commits=False):
                callers[1].send(self.note.s("a"), queue="aborted")
            with callers[2].transaction(), callers[2].transaction():
                callers[2].send(self.note.s("a"), queue="quick")
            self.assertEqual(next_queues(), ["quick"])
        self.assertEqual(next_queues(), ["slow"])
        eventually(lambda: not self.broker().commits.is_running.locked())

    def test_a_process_that_only_sends_in_transactions_sweeps(self):
        self.app()
        with (caller := self.caller()).transaction():
            caller.send(self.note.s("a"))
            self.sql("INSERT INTO @.wakeup VALUES ('old', now() - interval '1 hour')")
        eventually(lambda: not self.broker().commits.is_running.locked())
        self.assertEqual(self.sql("SELECT queue FROM @.wakeup WHERE queue = 'old'"), [])

    def test_a_transaction_that_stays_open_is_given_up(self):
        self.app()
        with (caller := self.caller()).transaction(), patch.object(commits, "WATCH_TIMEOUT", 0.05):
            caller.send(self.note.s("a"))
            eventually(lambda: not self.broker().commits.is_running.locked())
        self.assertEqual(self.take(), ["a"])

    @skipUnless(find_spec("gevent"), "gevent is not installed")
    def test_greenlets_a_forked_child_and_an_ending_process(self):
        next_queues = self.listen()
        command = [sys.executable, HERE / "green_sender.py", self.url(), DIRECT]
        variables = {**os.environ, "PYTHONPATH": str(HERE.parents[1])}
        done = subprocess.run(command, env=variables, capture_output=True, text=True, timeout=DEADLINE, check=False)
        self.assertEqual((done.returncode, "Traceback" in done.stderr), (0, False), done.stderr)
        self.assertEqual(sorted(self.take()[1:]), ["0", "2", "4", "child", "last", "parent"])
        woken = set()
        eventually(lambda: woken.update(next_queues()) or woken >= {"child", "last", "parent"})


class WithoutTheBroker(Senders):
    def test_an_eager_task_runs_after_its_commit(self):
        def check(caller):
            self.ran.clear()
            self.nest(caller, lambda word: (caller.send(self.note.s(word)), self.assertEqual(self.ran, [])))
            self.assertEqual(self.ran, KEPT)

        self.app(self.redis(), task_always_eager=True)
        self.for_each(check, set(KINDS) - set(BOTH))

    def test_a_coroutine_gets_the_result_of_a_worker_in_the_test(self):
        for backend in ("cache+memory://", "rpc://"):
            app = self.app(f"memory://{backend[:3]}", result_backend=backend)
            with (caller := self.caller("async_scoped_session")).transaction():
                result = caller.send(self.note.s("a"))
            with start_worker(app, perform_ping_check=False):
                self.assertIsNone(caller.wait(aio.wait(result, timeout=DEADLINE)))
            self.assertEqual(self.ran, ["a"])

    def test_a_broker_in_memory_gets_the_tasks_of_the_result(self):
        def check(caller):
            with caller.transaction():
                one = caller.send(self.note.s("a"), task_id="given")
                both = caller.send(group(self.note.s("b"), self.note.s("c")))
                last = caller.send(self.note.s("d") | self.note.s())
            sent = [message.headers["id"] for message in iter(lambda: channel.basic_get("celery", no_ack=True), None)]
            self.assertEqual(sent, ["given", *(part.id for part in both.results), last.parent.id])
            self.assertEqual(one.id, "given")

        self.app("memory://", result_backend="cache+memory://")
        channel = self.connect("memory://").default_channel
        self.for_each(check)
