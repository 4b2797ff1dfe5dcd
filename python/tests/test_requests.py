"""Requests to the main process: what Celery's parent does for a task, signals, remote control, log records."""

import hashlib
import json
import pickle
import socket
import unittest
from datetime import datetime
from pathlib import Path

import celery
from kombu.utils import json as kombu_json
from tests.harness import Host, Link, eventually, job


def signature(task, **options):
    return {"task": task, "args": [], "kwargs": {}, "options": options, "subtask_type": None, "immutable": False}


class Asking(unittest.TestCase):
    app = "basic"

    @classmethod
    def setUpClass(cls):
        cls.host = Host(cls.app)
        cls.addClassCleanup(cls.host.close)
        cls.seq = 0

    def ask(self, *message):
        """The answer to a message, whose `seq` goes second."""
        type(self).seq += 1
        return self.host.asked(message[0], self.seq, *message[1:])

    def lost(self, kind, name="basic.add", args=(1, 2), arguments=None, **request):
        ok, actions = self.ask("lost", *job(0, name, *args, id=self.id(), **request)[1:], kind, arguments or {})
        self.assertTrue(ok, actions)
        return actions

    def stored(self, id=None):
        return self.host.result(id or self.id())


class Lost(Asking):
    def test_a_lost_task_is_a_failure(self):
        chain = [signature("basic.noop", task_id="next-in-chain")]
        errback = signature("basic.errback")
        text = "Worker exited prematurely: signal 9 (SIGKILL) Job: 5."
        actions = self.lost("lost", arguments={"text": text}, embed={"errbacks": [errback], "chain": chain})
        stored = self.stored()
        self.assertEqual((stored["status"], stored["result"]["exc_type"]), ("FAILURE", "WorkerLostError"))
        self.assertEqual(stored["result"]["exc_message"], [text])
        self.assertIn(self.id(), self.host.note("errback"))
        self.assertIn("WorkerLostError", self.host.note("errback"))
        self.assertEqual(self.stored("next-in-chain")["status"], "FAILURE")
        ((event, kind, fields),) = actions
        self.assertEqual((event, kind, fields["uuid"]), ("event", "task-failed", self.id()))
        self.assertIn(f"WorkerLostError: {text}", fields["traceback"])
        self.assertRegex(self.host.stderr(), r"ERROR/MainProcess\] Task handler raised error: WorkerLostError")

    def test_celery_decides_whether_it_is_acknowledged(self):
        rejected = ("event", "task-rejected", {"uuid": self.id(), "requeue": True})
        self.assertEqual(self.lost("lost", "basic.careful", (), {"text": "x"}), [("reject", True), rejected])
        self.assertIsNone(self.stored(), "it comes again")
        self.assertEqual(self.lost("lost", "basic.late", (), {"text": "x"})[0], ("ack",))
        self.assertEqual(self.stored()["status"], "FAILURE")

    def test_the_last_delivery_is_a_failure_whatever_the_task_says(self):
        for kind, arguments in ("lost", {"text": "x"}), ("timeout", {"timeout": 2.5}):
            actions = self.lost(kind, "basic.careful", (), {**arguments, "is_last": True})
            self.assertEqual([action[:2] for action in actions], [("ack",), ("event", "task-failed")])
            self.assertEqual(self.stored()["status"], "FAILURE")
        self.assertEqual(self.lost("lost", "basic.careful", (), {"text": "x"})[0], ("reject", True))

    def test_an_acknowledgement_stands_when_the_result_backend_is_away(self):
        results = Path(self.host.folder.name) / "results"
        away = results.rename(results.with_name("away"))
        self.addCleanup(away.rename, results)
        internal = {"exception": "ConnectionError('away')", "traceback": "T"}
        self.assertEqual(self.lost("internal", "basic.late", (), internal), [("ack",)])
        self.assertIn("Cannot store the outcome of basic.late", self.host.stderr())
        ok, _ = self.ask("lost", *job(0, "basic.add", id=self.id())[1:], "internal", internal)
        self.assertFalse(ok, "it was acknowledged before, or is to come again")

    def test_a_hard_limit(self):
        actions = self.lost("timeout", "basic.late", (), {"timeout": 2.5})
        self.assertEqual(self.stored()["result"]["exc_type"], "TimeLimitExceeded")
        self.assertEqual([action[0] for action in actions], ["ack", "event"])

    @unittest.skipIf(celery.VERSION < (5, 7), "needs Celery 5.7")
    def test_a_hard_limit_is_told_to_the_handlers_of_the_task(self):
        actions = self.lost("timeout", "basic.noting", (7,), {"timeout": 2.5})
        self.assertEqual(self.host.note("on_failure"), "TimeLimitExceeded(2.5) [7] ExceptionInfo")
        self.assertEqual(self.host.note("after_return"), "FAILURE TimeLimitExceeded(2.5)")
        self.assertEqual([action[1] for action in actions], ["task-failed"])
        self.assertIn("ValueError: of the handler", self.host.stderr())

    @unittest.skipIf(celery.VERSION < (5, 7), "needs Celery 5.7")
    def test_rejected_for_good(self):
        actions = self.lost("reject", "basic.late", (), {"reason": "no", "traceback": "T"})
        stored = self.stored()["result"]
        self.assertEqual((stored["exc_type"], stored["exc_message"]), ("Reject", ["no", False]))
        self.assertEqual([action[:2] for action in actions],
                         [("event", "task-failed"), ("reject", False), ("event", "task-rejected")])  # fmt: skip
        self.assertEqual((actions[0][2]["exception"], actions[0][2]["traceback"]), ("reject requeue=False: no", "T"))

    def test_revoked(self):
        arguments = {"reason": "terminated", "terminated": True, "signum": 15}
        actions = self.lost("revoked", arguments=arguments)
        self.assertEqual((self.stored()["status"], self.stored()["result"]["exc_message"]), ("REVOKED", ["terminated"]))
        self.assertEqual(actions, [
            ("event", "task-revoked", {"uuid": self.id(), "terminated": True, "signum": 15, "expired": False}),
            ("ack",),
        ])  # fmt: skip

    def test_cancelled_is_a_retry(self):
        actions = self.lost("retry")
        self.assertEqual(self.stored()["status"], "RETRY")
        self.assertEqual(actions, [("event", "task-cancelled", {"uuid": self.id()})])

    def test_unregistered(self):
        actions = self.lost("unregistered", "basic.gone")
        self.assertEqual(self.stored()["result"]["exc_type"], "NotRegistered")
        failed = {"uuid": self.id(), "exception": "NotRegistered('basic.gone')"}
        self.assertEqual(actions, [("reject", False), ("event", "task-failed", failed)])
        self.assertIn("Received unregistered task of type 'basic.gone'", self.host.stderr())

    def test_a_task_that_exited(self):
        self.lost("exit", arguments={"exception": "SystemExit(3)", "traceback": "T"})
        result = self.stored()["result"]
        text = "Worker exited prematurely: exitcode 3." if celery.VERSION >= (5, 7) else "SystemExit(3)"
        self.assertEqual((result["exc_type"], result["exc_message"]), ("WorkerLostError", [text]))

    def test_internal_keeps_the_exception(self):
        actions = self.lost("internal", arguments={"exception": "TypeError('a', 3)", "traceback": "Traceback: here"})
        stored = self.stored()
        self.assertEqual((stored["result"]["exc_type"], stored["result"]["exc_message"]), ("TypeError", ["a", 3]))
        self.assertEqual(actions[0][2]["traceback"], "Traceback: here")

    def test_internal_of_a_type_that_is_not_at_hand(self):
        self.lost("internal", arguments={"exception": "Odd(<object at 0x1>)", "traceback": "T"})
        self.assertEqual(self.stored()["result"]["exc_type"], "Odd")

    def test_a_decoded_body(self):
        given = job(0, "basic.add", id=self.id())[1:4]
        ok, _ = self.ask("lost", *given, ([1], {}, {}), None, None, "lost", {"text": "x"})
        self.assertTrue(ok)
        self.assertEqual(self.stored()["status"], "FAILURE")

    def test_what_cannot_be_settled_is_said(self):
        ok, text = self.ask("lost", *job(0, "basic.add", id=self.id(), body=b"{")[1:], "lost", {"text": "x"})
        self.assertFalse(ok)
        self.assertIn("DecodeError", text)


class Signals(Asking):
    app = "signals"

    def sent(self, name, /, **arguments):
        self.host.link.send(("signal", name, arguments))
        return self.host.text(name)

    def test_of_the_worker(self):
        self.assertIn("Consumer", self.sent("worker_ready"))
        self.assertIn("str test@here {'exitcode': '0', 'how': \"'Warm'\", 'sig': \"'SIGTERM'\"}",
                      self.sent("worker_shutting_down", sig="SIGTERM", how="Warm", exitcode=0))  # fmt: skip
        self.assertIn("Worker test@here", self.sent("worker_shutdown"))
        self.sent("heartbeat_sent")

    def test_of_tasks(self):
        name, _, *rest = job(0, "signals.noop", id="some-id")[1:]
        task = (name, *rest)
        self.assertRegex(self.sent("task_received", task=task), r"Consumer .*<Request: signals.noop\[some-id\]")
        note = self.sent("task_revoked", task=task, terminated=False, signum=None, expired=True)
        self.assertRegex(note, r"noop <@task: signals.noop .*<Context: .*some-id")
        message = ({}, b"[]", "application/json", "utf-8")
        self.assertIn("Consumer", self.sent("task_rejected", message=message, exc=None))
        self.assertIn("'name': \"'gone'\"", self.sent("task_unknown", message=message, exc=None, name="gone", id="1"))

    def test_of_a_failure_outside_the_child(self):
        self.ask("lost", *job(0, "signals.noop")[1:], "lost", {"text": "gone"})
        self.assertIn("WorkerLostError", self.host.text("task_failure"))
        self.assertEqual(self.host.text("handled"), "WorkerLostError('gone')")
        self.ask("lost", *job(0, "signals.noop")[1:], "timeout", {"timeout": 3})
        self.assertEqual(self.host.text("handled"), "TimeLimitExceeded(3)")


class Control(Asking):
    app = "signals"

    def test_commands_of_the_app(self):
        reply = {"ok": 8, "app": "signals", "host": "test@here"}
        self.assertEqual(self.ask("control", "twice", {"n": 4}), (True, reply))
        self.assertEqual(self.ask("control", "broken", {}), (False, "ValueError('broken')"))

    def test_commands_of_celery_that_ask_the_app(self):
        _, conf = self.ask("control", "conf", {})
        self.assertEqual(conf["broker_url"], "amqp://me:********@one:5672//")
        _, registered = self.ask("control", "registered", {"taskinfoitems": ["max_retries"]})
        self.assertIn("signals.noop [max_retries=3]", registered)

    def test_a_log_record_of_the_parent(self):
        self.host.link.send(("log", 30, "celery.worker", "from 100% of the parent", {}, 1.5e9))
        self.ask("control", "twice", {})
        self.assertRegex(self.host.stderr(), r"\[2017-07-1\d .*: WARNING/MainProcess\] from 100% of the parent")

    def test_the_record_of_a_task_that_was_received_is_celerys(self):
        eta = "2026-01-02T03:04:05+00:00"
        data = {"id": "1", "name": "signals.noop", "args": "(1,)", "eta": eta}
        self.host.link.send(("log", 20, "celery.worker.strategy", "not this text", data, 1.5e9))
        self.ask("control", "twice", {})
        record = json.loads(self.host.note("record"))
        context = {**data, "kwargs": None, "eta": repr(datetime.fromisoformat(eta))}
        self.assertEqual(record["data"], context)
        self.assertEqual(record["args"], context)
        self.assertEqual(record["msg"], "Task %(name)s[%(id)s] received")
        self.assertEqual(record["message"], "Task signals.noop[1] received")
        self.assertEqual((record["module"], record["processName"], record["process"], record["created"]),
                         ("strategy", "MainProcess", self.host.process.pid, 1.5e9))  # fmt: skip


class Recoding(Asking):
    """Messages in a serializer that only the app has."""

    app = "signed"

    def setUp(self):
        ours, theirs = socket.socketpair()
        self.addCleanup(ours.close)
        self.link = Link(ours)
        type(self).seq += 1
        with theirs:
            self.host.link.send(("serializer", self.seq), [theirs.fileno()])
        self.assertTrue(self.host.told("answer", self.seq)[2])

    def recoded(self, *request):
        self.link.send(request)
        return self.link.receive()

    def decoded(self, value, content_type="application/x-signed", forged=b""):
        data = pickle.dumps(value)
        body = hashlib.sha256(b"secret" + data).digest() + data + forged
        return self.recoded("decode", body, content_type, "binary")


class Serializer(Recoding):
    def test_a_request_is_decoded_and_its_answer_encoded(self):
        request = {"method": "ping", "arguments": {"when": datetime(2026, 1, 2)}, "ticket": "t"}
        content_type, _, data = self.decoded(request)
        self.assertEqual((content_type, kombu_json.loads(data)), ("application/json", request))
        content_type, encoding, data = self.recoded("encode", b'{"w1": {"ok": "pong"}}', "task_serializer")
        self.assertEqual((content_type, encoding), ("application/x-signed", "binary"))
        self.assertEqual(pickle.loads(data[32:]), {"w1": {"ok": "pong"}})

    def test_what_json_has_no_type_for_is_as_near_as_can_be(self):
        _, _, data = self.decoded({"which": {3}, "where": object})
        self.assertEqual(json.loads(data), {"which": [3], "where": {"__repr__": "<class 'object'>"}})

    def test_what_cannot_be_decoded_is_said_and_holds_up_nothing(self):
        self.assertIn("forged", self.decoded({}, forged=b"!"))
        self.assertIn("Refusing to deserialize untrusted content", self.decoded({}, "application/x-python-serialize"))
        self.assertEqual(self.decoded({})[2], b"{}")


class Steps(Asking):
    """Bootsteps of the worker."""

    app = "probed"

    def test_they_run_until_the_worker_ends(self):
        self.assertEqual(self.host.report["steps"], ["worker"])
        self.ask("steps", "start", {})
        alive = self.host.log.parent / "alive"
        for _ in range(2):  # the first may be that of the start
            eventually(alive.exists, "a sign of life")
            alive.unlink()
        eventually(alive.exists, "another")
        self.ask("steps", "stop", {})
        self.ask("control", "ping", {})
        self.assertFalse(alive.exists())


class Revoke(Asking):
    def test_a_revoke_is_stored_at_the_command(self):
        ok, value = self.ask("control", "revoke", {"task_id": [self.id()]})
        self.assertEqual((ok, value["ok"]), (True, f"tasks {{'{self.id()}'}} flagged as revoked"))
        if celery.VERSION >= (5, 6):  # an older one stores it when the task comes
            self.assertEqual(self.stored()["status"], "REVOKED")


if __name__ == "__main__":
    unittest.main()
