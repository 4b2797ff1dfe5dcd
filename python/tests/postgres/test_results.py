"""The result backend, without a worker."""

import asyncio
import os
import pickle
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from importlib.util import find_spec
from unittest import mock, skipUnless

import celeriac.aio
from celeriac.check.store import examine_store
from celeriac.client.result_url import result_url
from celeriac.guards import reachability
from celeriac.postgres import status
from celeriac.postgres.results import waiter, watch
from celeriac.resumable.store import Store
from celeriac.versions import IS_5_7
from celery.app.task import Context
from celery.exceptions import ChordError, ImproperlyConfigured, TimeoutError
from fixture import DEADLINE, DIRECT, HERE, POOLED, Case, eventually
from kombu.exceptions import OperationalError

VALUE = {"text": "ü\0", "list": [1, None]}
ONE_ATTEMPT = {"result_backend_transport_options": {"retry_policy": {"max_retries": 0}}}


class Results(Case):
    def stored(self, url=None, broker=None, **settings):
        url = url or self.url()
        return self.app(broker or url, result_backend=url, **settings)

    def later(self, function, *args, **options):
        threads = ThreadPoolExecutor(1)
        self.addCleanup(threads.shutdown, wait=False)
        return threads.submit(function, *args, **options)

    def waits(self, app):
        return watch.watch_of(app.backend.broker.server).active()


class Addresses(Results):
    def test_it_connects_only_for_a_call_and_shows_no_password(self):
        app = self.stored("postgres://me:secret@127.0.0.1:1,127.0.0.1:2/db?sslpassword=secret", **ONE_ATTEMPT)
        self.assertNotIn("secret", app.backend.as_uri() + app.bugreport())
        self.assertIn("secret", app.backend.as_uri(include_password=True))
        app.set_current()
        self.assertEqual(pickle.loads(pickle.dumps(app.backend)).url, app.backend.url)
        for call in (app.AsyncResult("a").get, app.AsyncResult("a").forget):
            with self.assertRaisesRegex(OperationalError, "Cannot connect to the result store") as raised:
                call()
            self.assertNotIn("secret", str(raised.exception))
            self.assertTrue(reachability.is_unreachable(raised.exception))

    def test_a_wrong_schema_is_no_outage(self):
        with self.assertRaisesRegex(ImproperlyConfigured, "schema must have") as raised:
            self.stored(f"{DIRECT}?schema=a.b", "memory://").AsyncResult("a").get()
        self.assertFalse(reachability.is_unreachable(raised.exception))

    def test_it_recognizes_its_broker(self):
        for url, shares in {
            "postgres://other@one:5432/db?sslmode=require": True,
            "postgresql+psycopg://me@one/db": True,
            "postgresql://me@one/db?schema=other": False,
            "postgresql://me@two/db": False,
            "postgresql://me@one/other": False,
        }.items():
            self.assertEqual(self.stored(url, "postgresql://me@one/db").backend.shares_broker(), shares, url)
        self.assertFalse(self.stored(broker="memory://").backend.shares_broker())

    def test_it_uses_the_connection_of_its_broker(self):
        app = self.stored(broker_transport_options={"visibility_timeout": 5})
        self.assertEqual(app.send_task("a").state, "PENDING")
        self.assertEqual(len(self.backends()), 1)

    def test_the_exported_url_has_the_schema(self):
        app, notes = self.stored("postgres://me:a%40b@one/db", result_backend_transport_options={"schema": "s"}), []
        self.assertEqual((result_url(app, notes), notes), ("postgresql://me:a%40b@one/db?schema=s", []))

    def test_a_check_installs_nothing_and_names_missing_rights(self):
        def findings(url):
            return {subject: (kind, text) for kind, subject, text, _ in examine_store(self.stored(url), 60)["findings"]}

        self.assertIn("installs", findings(self.url())["schema"][1])
        self.assertEqual(self.sql("SELECT to_regnamespace('@')"), [None])
        self.stored().backend.forget("a")
        self.assertEqual(findings(self.url())["results"][0], "ok")
        self.sql("CREATE ROLE @; GRANT USAGE ON SCHEMA @ TO @; GRANT SELECT, INSERT ON ALL TABLES IN SCHEMA @ TO @")
        kind, text = findings(self.url(more=f"&options=-crole%3D{self.schema}"))["results"]
        self.assertEqual(kind, "error")
        self.assertIn("DELETE UPDATE on result", text)


class States(Results):
    def test_values_and_errors_return_in_each_format(self):
        formats = [("json", None), ("pickle", None), *([("json", "gzip")] if IS_5_7 else [])]
        for serializer, compression in formats:
            app = self.stored(result_serializer=serializer, accept_content=[serializer], result_compression=compression)
            good, bad = (app.AsyncResult(f"{word}\0 {serializer}{compression}") for word in ("good", "bad"))
            self.assertEqual(good.state, "PENDING")
            app.backend.mark_as_done(good.id, VALUE)
            app.backend.mark_as_failure(good.id, KeyError("late"))
            app.backend.mark_as_failure(bad.id, KeyError("key"), "trace")
            self.assertEqual(good.get(timeout=0), VALUE)
            self.assertRaises(KeyError, bad.get)
            self.assertEqual(bad.traceback, "trace")
            good.forget()
            self.assertEqual((good.state, status(good)), ("PENDING", None))

    def test_each_has_its_lifetime(self):
        app = self.stored(broker="memory://", result_expires=3600, result_failure_expires=7200)
        app.backend.mark_as_done("a", 1)
        app.backend.mark_as_failure("b", KeyError())
        Store(app.backend).write("c", {}, is_final=False)
        self.stored(result_expires=0).backend.mark_as_done("d", 1)
        hours = "SELECT round(extract(epoch FROM expires_at - stored_at) / 3600) FROM @.result ORDER BY id"
        self.assertEqual(self.sql(hours), [1, 2, 28 * 24, None])
        self.sql("UPDATE @.result SET expires_at = now()")
        self.assertEqual(app.AsyncResult("a").state, "PENDING")

    def test_the_view_shows_only_arguments_that_the_sender_has_not_hidden(self):
        app = self.stored(result_extended=True)

        def shown(name, args, kwargs, **options):
            headers = app.amqp.as_task_v2(name, "add", args, kwargs, **options).headers
            app.backend.mark_as_done(name, 1, Context(headers, args=list(args), kwargs=kwargs, hostname="one"))
            return self.sql(f"SELECT json_build_array(name, args, kwargs) FROM @.task WHERE id = '{name}'")[0]

        self.assertEqual(shown("plain", (1, "ü"), {"a": [2]}), ["add", [1, "ü"], {"a": [2]}])
        self.assertEqual(shown("list", [1], {"a": 2}, kwargsrepr="{}"), ["add", [1], None])
        self.assertEqual(shown("hidden", (1,), {}, argsrepr="(...,)"), ["add", None, {}])
        self.assertEqual(shown("long", ("a" * 4000,), {"a": "a" * 9000}), ["add", ["a" * 4000], None])
        self.assertEqual(shown("odd", (float("nan"),), {"a": "\ud800"}), ["add", None, None])
        self.assertEqual(app.AsyncResult("plain").args, [1, "ü"])

    def test_a_failure_without_a_request_keeps_the_details(self):
        app = self.stored()
        app.backend.store_result("a", None, "STARTED", request=Context(id="a", task="add", hostname="one"))
        app.backend.mark_as_failure("a", KeyError("key"))
        self.assertEqual(self.sql("SELECT name || ' ' || error FROM @.task"), ["add KeyError('key')"])

    def test_a_status_tells_pending_tasks_apart(self):
        app = self.stored()
        results = [app.send_task("a"), app.send_task("a", countdown=1000), app.AsyncResult("unknown")]
        self.assertEqual([status(one) for one in results], ["waiting", "scheduled", None])
        self.assertEqual({one.state for one in results}, {"PENDING"})
        self.assertEqual(status(results[0].id, app), "waiting")
        self.assertRaises(ImproperlyConfigured, status, "a", self.app())

    def test_a_group_is_saved_and_deleted(self):
        app = self.stored()
        group = app.GroupResult("g", [app.AsyncResult("a"), app.GroupResult("h", [app.AsyncResult("b")])])
        group.save()
        self.assertEqual(app.GroupResult.restore("g"), group)
        group.delete()
        self.assertIsNone(app.GroupResult.restore("g"))


class Waits(Results):
    def test_a_notification_ends_a_wait_that_lets_others_use_its_connection(self):
        app = self.stored()
        no_polls = mock.patch.multiple(waiter, SHORTEST_IF_NOTIFIED=1000, LONGEST=1000)
        with no_polls, mock.patch.object(watch, "LINGER", 0):
            # The store's own writes get the notification with their answers.
            for name, writer in ("a", self.stored(self.url(more="-writer"))), ("b", app):
                answer = self.later(app.AsyncResult(name).get)
                eventually(lambda: any(one.pause == 1000 for one in self.waits(app)))
                app.send_task("other")
                self.assertEqual(len(self.backends()), 1)
                writer.backend.mark_as_done(name, 1)
                self.assertEqual(answer.result(DEADLINE), 1)
            (pid,) = self.backends()
            eventually(lambda: not self.sql(f"SELECT 1 FROM pg_locks WHERE locktype = 'advisory' AND pid = {pid}"))

    def test_progress_arrives_behind_a_pooler(self):
        app, seen, ticks = self.stored(self.url(POOLED)), [], []
        waits = app.ResultSet([app.AsyncResult("a")])
        answer = self.later(waits.get, interval=0.01, on_message=seen.append, on_interval=lambda: ticks.append(1))
        app.backend.store_result("a", 1, "PROGRESS")
        eventually(lambda: seen and len(ticks) > 2)
        app.backend.mark_as_done("a", 2)
        self.assertEqual(answer.result(DEADLINE), [2])
        self.assertEqual([(meta["status"], meta["result"]) for meta in seen], [("PROGRESS", 1), ("SUCCESS", 2)])

    def test_progress_arrives_whole_and_a_later_wait_goes_on_from_there(self):
        app, seen = self.stored(), []
        wait = partial(app.AsyncResult("a").get, on_message=lambda meta: seen.append(meta["result"][0]), timeout=0)
        for letter, size in ("a", 1), ("b", 9_000_000), ("c", 1):
            app.backend.store_result("a", letter * size, "PROGRESS")
        self.assertRaises(TimeoutError, wait)
        app.backend.store_result("a", "d", "PROGRESS")
        app.backend.mark_as_done("a", "e")
        self.assertEqual((wait(), "".join(seen)), ("e", "abccde"))
        app.backend.forget("a")
        self.assertEqual(self.sql("SELECT count(*) FROM @.replaced_state"), [0])

    def test_a_timeout_ends_each_kind_of_wait(self):
        app = self.stored()
        result = app.AsyncResult("a")
        for one in result, app.ResultSet([result]), app.ResultSet([app.GroupResult("g", [result])]):
            for timeout in 0, 0.02:
                self.assertRaises(TimeoutError, one.get, timeout=timeout)
        self.assertEqual(self.waits(app), [])

    def test_a_wait_outlasts_a_cut(self):
        app = self.stored()
        answer = self.later(app.AsyncResult("a").get)
        eventually(lambda: any(one.notified[0] for one in self.waits(app)))
        self.cut()
        app.backend.mark_as_done("a", 1)
        self.assertEqual(answer.result(DEADLINE), 1)

    def test_a_chord_raises_the_error_of_its_part(self):
        app = self.stored()
        body = app.AsyncResult("body", parent=app.GroupResult("g", [app.AsyncResult("a"), app.AsyncResult("b")]))
        answer = self.later(body.get, interval=1000)
        eventually(lambda: self.waits(app))
        app.backend.mark_as_failure("b", KeyError())
        app.backend.mark_as_failure("body", ChordError())
        self.assertRaises(KeyError, answer.result, DEADLINE)

    def test_a_large_group_is_read_in_windows_and_shows_a_late_member_s_failure(self):
        app, ids = self.stored(), [f"t{number}" for number in range(60)]
        with mock.patch.object(waiter, "WINDOW", 5):
            answer = self.later(app.ResultSet([app.AsyncResult(one) for one in ids]).get)
            app.backend.mark_as_failure(ids[-1], KeyError())
            self.assertRaises(KeyError, answer.result, DEADLINE)
            for one in ids:
                app.backend.mark_as_done(one, one)
            self.assertEqual(app.ResultSet([app.AsyncResult(one) for one in ids]).get(timeout=0), ids)

    def test_a_forked_child_waits_on_its_own_connection(self):
        app = self.stored()
        self.assertRaises(TimeoutError, app.AsyncResult("a").get, timeout=0.01)
        if not (child := os.fork()):
            try:
                os._exit(app.AsyncResult("a").get(DEADLINE))
            finally:
                os._exit(1)
        eventually(lambda: len(self.backends()) == 2)
        app.backend.mark_as_done("a", 7)
        self.assertEqual(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]), 7)

    @skipUnless(find_spec("gevent"), "needs gevent")
    def test_greenlets_wait_together(self):
        variables = {**os.environ, "PYTHONPATH": str(HERE.parents[1])}
        subprocess.run([sys.executable, HERE / "green_caller.py", self.url()], env=variables, check=True)

    def test_coroutines_wait_together(self):
        app, ids = self.stored(), [f"t{number}" for number in range(50)]

        async def wait():
            waits = asyncio.gather(*(celeriac.aio.wait(app.AsyncResult(one), timeout=DEADLINE) for one in ids))
            await asyncio.sleep(0)
            threading.Thread(target=lambda: [app.backend.mark_as_done(one, one) for one in ids]).start()
            return await waits

        self.assertEqual(asyncio.run(wait()), ids)
        self.assertEqual((self.waits(app), len(self.backends())), ([], 1))


class Chords(Results):
    def setUp(self):
        super().setUp()
        self.own = self.stored(result_chord_join_timeout=0)
        self.backend, self.body = self.own.backend, self.own.signature("body", task_id="body")
        patcher = mock.patch.object(type(self.body), "delay")
        self.sent = patcher.start()
        self.addCleanup(patcher.stop)

    def begin(self, size, members=()):
        self.backend.apply_chord(("g", list(members)), self.body)
        self.backend.set_chord_size("g", size)

    def request(self, index):
        return Context(id=f"p{index}", group="g", group_index=index, chord=self.body)

    def end(self, index, value, state="SUCCESS"):
        self.backend.on_chord_part_return(self.request(index), state, value)

    def test_each_part_counts_once_and_the_id_can_be_used_again(self):
        for _ in range(2):
            self.begin(2)
            for index in 1, 1, 0, 0, 1:
                self.end(index, index)
        self.assertEqual(self.sent.call_args_list, [mock.call([0, 1])] * 2)
        self.assertEqual(self.sql("SELECT id FROM @.chord_part UNION SELECT task_id FROM @.message"), [])

    def test_parts_with_one_id_count_by_their_indexes(self):
        self.begin(2)
        for index in 1, 0:
            self.backend.on_chord_part_return(Context(vars(self.request(index)), id="same"), "SUCCESS", index)
        self.sent.assert_called_once_with([0, 1])

    def test_a_last_part_that_finds_its_chord_done_sends_nothing(self):
        self.begin(1)
        self.end(0, 0)
        self.backend.complete_chord(self.request(0), [])
        self.sent.assert_called_once()

    def test_a_failed_part_fails_the_body(self):
        self.begin(2)
        self.end(0, KeyError("key"), "FAILURE")
        with self.assertLogs("celeriac.postgres"):
            self.end(1, 1)
        self.assertRaisesRegex(ChordError, r"Dependency p0 raised KeyError\('key'\)", self.own.AsyncResult("body").get)
        self.assertEqual(self.sql("SELECT is_done FROM @.chord"), [True])

    def test_a_nested_header_is_joined_from_counted_and_uncounted_parts_and_the_store(self):
        result = self.own.AsyncResult
        self.begin(2, [self.own.GroupResult("h", [result("p0"), result("other")]), result("p1")])
        self.backend.mark_as_done("other", "stored")
        self.end(0, "counted")
        with mock.patch.object(self.backend, "write", return_value=[]) as write:
            self.end(1, "uncounted")
        self.backend.complete_chord(self.request(1), list(write.call_args.args))
        self.sent.assert_called_once_with([["counted", "stored"], "uncounted"])

    def test_large_results_come_in_pages(self):
        self.begin(3)
        values = [str(index) * 4_100_000 for index in range(3)]
        for index, value in enumerate(values):
            self.backend.mark_as_done(f"p{index}", value, self.request(index))
        self.assertTrue(self.sent.call_args.args[0] == values)
        self.assertTrue(self.own.ResultSet([self.own.AsyncResult(f"p{index}") for index in range(3)]).get() == values)
