"""Each fast path gives what the function gives that it replaces."""

import io
import logging
import random
import socket
import struct
import sys
import tempfile
import unittest
from collections import UserDict
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from copy import copy
from datetime import datetime
from decimal import Decimal
from functools import partial, wraps
from itertools import product
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import amqp
import redis
from celeriac.compat.patch import Unavailable
from celeriac.fast import (
    amqp_properties,
    amqp_sends,
    log_line,
    lookups,
    plugins,
    publishing,
    redis_script,
    redis_values,
    reprs,
    settings,
    stacks,
)
from celeriac.fast.path import FastPath
from celery import Celery
from celery.app import amqp as celery_amqp
from celery.app import backends, base, trace
from celery.app.task import Context
from celery.app.utils import Settings, _new_key_to_old, _old_key_to_new
from celery.backends import base as backends_base
from celery.exceptions import SoftTimeLimitExceeded
from celery.utils.collections import ConfigurationView, DictAttribute
from celery.utils.log import ColorFormatter
from celery.utils.saferepr import saferepr
from celery.utils.threads import Local, _LocalStack
from kombu import Exchange, Producer, Queue, abstract
from kombu.exceptions import EncodeError
from kombu.utils.encoding import str_to_bytes
from kombu.utils.objects import cached_property

CONVERTERS = (_old_key_to_new, _new_key_to_old)

TEXTS = ["", "a b", "it's", 'a "b"', "\\", "\n", "é😀", "\ud800", "%s{}", "x" * 30, "word " * 60]
SCALARS = [*TEXTS, None, True, False, 0, -1, 2**31 - 1, 2**31, -(2**31), 1.5, float("nan"), b"b", Decimal(1)]


def value(dice, depth):
    kind = dice.choice([None, None, list, tuple, dict]) if depth else None
    if kind is None:
        return dice.choice(SCALARS)
    items = [value(dice, depth - 1) for _ in range(dice.randrange(4))]
    return {dice.choice([*TEXTS, "a", "b", 1]): item for item in items} if kind is dict else kind(items)


class Frozen(datetime):
    @classmethod
    def now(cls, zone=None):
        return datetime.fromtimestamp(1e9 + 0.25, zone)

    utcnow = now


def new_path():
    return FastPath(lambda: None)


def restore_after(test, members):
    for owner, name in members.items():
        test.addCleanup(setattr, owner, name, getattr(owner, name))


def install_lookups(test):
    restore_after(test, {Context: "_get_custom_headers", Celery: "now"})
    restore_after(test, {cached_property: "__get__", Celery: "backend"})
    for name in ("top", "__len__", "push", "pop"):
        restore_after(test, {_LocalStack: name})
    stacks.install.cache_clear()
    lookups.install(None, new_path())


class Values(unittest.TestCase):
    def test_a_plain_repr_is_celerys(self):
        dice, plain = random.Random(1), 0
        for _ in range(20_000):
            one, room, levels = value(dice, 4), dice.choice([5, 20, 40, 1024]), dice.randint(1, 4)
            try:
                text = reprs.plain_repr(one, room, levels)
            except reprs.NotPlain:
                continue
            plain += isinstance(one, (list, tuple, dict))
            self.assertEqual(text, saferepr(one, room, levels))
        self.assertGreater(plain, 3000)

    def test_an_integer_behind_the_cut_is_no_error(self):
        restore_after(self, {trace: "saferepr", celery_amqp: "saferepr"})
        reprs.install(None, new_path())
        for numbers in ([10**digits for digits in range(0, 6000, 30)], [*[10**18] * 100, 10**5000]):
            self.assertEqual(trace.saferepr(numbers, 1024), saferepr(numbers, 1024))

    def test_a_list_that_contains_itself_is_left_to_celery(self):
        one = []
        one.append(one)
        self.assertRaises(reprs.NotPlain, reprs.plain_repr, one, 1024, 3)

    def test_properties_are_py_amqps(self):
        dice, plain = random.Random(2), 0
        choices = {"s": TEXTS[:7] + [b"b", TEXTS[-1]], "o": [0, 2, 9, 255, 256, True], "L": [None] * 9 + [5]}
        for _ in range(10_000):
            properties = {
                name: {"id": value(dice, 2), "task": value(dice, 1)} if kind == "F" else dice.choice(choices[kind])
                for name, kind in dice.sample(amqp.Message.PROPERTIES, 5)
            }
            try:
                data = amqp_properties.serialize(amqp.Message.PROPERTIES, properties)
            except amqp_properties.NotPlain:
                continue
            plain += "application_headers" in properties
            self.assertEqual(data, amqp.Message(**properties)._serialize_properties())
        self.assertGreater(plain, 200)

    def test_a_command_is_redis_pys(self):
        def packed(*words):
            return b"".join(redis.Connection().pack_command("EVAL", *words))

        data, part = b"%b\r\n" * 30, redis_script.Part((b"parts", b""), b"%d", 7)
        expected = packed(redis_script.FOR_STATE, 1, "k", data, 0, 2)
        self.assertEqual(redis_script.command(b"k", data, None, b"2"), expected)
        self.assertEqual(
            redis_script.command(b"k", data, 86400, b"0", part),
            packed(redis_script.FOR_PART, 3, "k", *part.keys, data, 86400, 0, part.value, 7),
        )

    def test_the_key_and_the_value_of_a_success_are_celerys(self):
        dice, plain = random.Random(4), 0
        settings = {"result_serializer": ["json"] * 4 + ["pickle", "yaml"], "result_extended": [False] * 4 + [True]}
        settings |= {"timezone": [None, "Asia/Kolkata"], "result_compression": [None] * 4 + ["zlib"]}
        settings["result_backend_transport_options"] = [{}, {"global_keyprefix": "é:"}]
        for _ in range(40):
            chosen = {name: dice.choice(values) for name, values in settings.items()}
            app = Celery(backend="redis://127.0.0.1:1", set_as_current=False, config_source=chosen)
            backend, stored = app.backend, {}
            backend._get_task_meta_for = lambda _: {"status": "PENDING"}
            backend._set_with_state = lambda key, data, _, stored=stored: stored.update({key: data})
            for _ in range(25):
                task_id, result = dice.choice(["id", "é"]), dice.choice([value(dice, 3)] * 9 + [app.AsyncResult("a")])
                fields = {"parent_id": ["parent", None], "group": ["group", None, None, None]}
                request = Context({name: dice.choice(values) for name, values in fields.items()})
                request.children.extend([app.AsyncResult("child")] * (dice.random() < 0.2))
                with mock.patch.object(base, "datetime", Frozen), mock.patch.dict(vars(backends_base), datetime=Frozen):
                    ours = redis_values.of_success(backend, task_id, result, request)
                    stored.clear()
                    with suppress(EncodeError):
                        backend.mark_as_done(task_id, result, request)
                expected = {key: str_to_bytes(data) for key, data in stored.items()}
                self.assertEqual({redis_values.key_of(backend, task_id): ours} if ours else {}, expected, chosen)
                plain += bool(ours)
        self.assertGreater(plain, 500)

    def test_headers_times_backends_and_cached_values_are_celerys(self):
        app = Celery(set_as_current=False, config_source={"timezone": "Asia/Kolkata"})
        requests = [{"id": "1", "lang": "py"}, {"z": 1, "task": "t", "a": 2, "get": 3, "compression": "zlib"}]

        def seen():
            headers = [Context(request, args=()).headers for request in requests]
            fresh = Celery(set_as_current=False)
            cached = fresh.amqp is fresh.amqp, type(fresh.amqp), type(Celery.amqp), fresh.backend is fresh.backend
            with ThreadPoolExecutor() as other:
                cached += (other.submit(lambda: fresh.backend).result() is fresh.backend,)
            return repr(headers), app.now().tzinfo, type(app.now()), cached

        before, expected = app.now(), seen()
        install_lookups(self)
        self.assertEqual(seen(), expected)
        self.assertTrue(before <= app.now() <= datetime.now(before.tzinfo))


class Configuration(unittest.TestCase):
    def setUp(self):
        restore_after(self, {ConfigurationView: "__getitem__", backends: "load_extension_class_names"})
        self.celerys = Settings.__getitem__
        settings.install.__wrapped__()

    def test_a_setting_is_celerys_after_every_change(self):
        def outcome(read, key):
            try:
                return read(conf, key)
            except KeyError as error:
                return error.args

        dice = random.Random(3)
        names = ["task_acks_late", "CELERY_ACKS_LATE", "CELERY_TASK_ACKS_LATE", "my_task_acks_late", "a", "CELERY_A"]
        for _ in range(300):
            conf = Settings({}, [], CONVERTERS, dice.choice([None, "CELERY", "my_"]))
            for step in range(8):
                if dice.random() < 0.4:
                    conf.add_defaults(dice.choice([dict, UserDict, SimpleNamespace])())
                dice.choice(conf.maps)[dice.choice(names)] = dice.choice([step, step, None])
                for name in names:
                    self.assertEqual(outcome(Settings.__getitem__, name), outcome(self.celerys, name))

    def test_it_applies_to_an_app_until_a_source_is_patched(self):
        app = Celery(set_as_current=False)
        app.config_from_object(SimpleNamespace(), namespace="CELERY")
        self.assertFalse(app.conf.task_acks_late)
        self.assertEqual((type(app.conf), app.conf._keys), (Settings, CONVERTERS))
        with mock.patch.object(DictAttribute, "__getitem__", lambda *_: "patched"):
            self.assertEqual(app.conf.task_acks_late, "patched")

    @unittest.skipIf(hasattr(backends.load_extension_class_names, "cache_info"), "Celery has its own cache")
    def test_plugins_are_scanned_again_only_on_another_path(self):
        plugins.install.__wrapped__()
        with mock.patch("celery.utils.imports.entry_points", side_effect=AssertionError):
            cache = backends.by_name("cache")
        with tempfile.TemporaryDirectory() as folder, mock.patch.object(sys, "path", [*sys.path, folder]):
            (package := Path(folder, "own-1.dist-info")).mkdir()
            (package / "entry_points.txt").write_text(f"[celery.result_backends]\nown={cache.__module__}:CacheBackend")
            self.assertIs(backends.by_name("own"), cache)


class CurrentRequest(unittest.TestCase):
    def test_each_thread_sees_the_top_of_its_own_stack(self):
        def seen():
            stack, steps, dice = _LocalStack(), [], random.Random(5)
            for item in range(500):
                stack.__ident_func__ = partial(int, dice.randrange(3))
                answer = stack.push(item) if dice.random() < 0.4 else stack.pop()
                steps.append(repr((answer, stack.top, len(stack), stack._local.__storage__)))
            stack.push("d").clear()
            return [*steps, stack.top, len(stack)]

        expected = seen()
        install_lookups(self)
        self.assertEqual(seen(), expected)

    def test_the_apps_own_storage_is_asked(self):
        install_lookups(self)
        stack = _LocalStack()
        with mock.patch.object(Local, "__getattr__", lambda *_: ["patched"]):
            self.assertEqual(stack.top, "patched")
        stack._local = mock.Mock(stack=["own"])
        self.assertEqual(stack.top, "own")


class Exchanges(unittest.TestCase):
    def install(self):
        restore_after(self, {Producer: "maybe_declare", abstract.Object: "__copy__"})
        restore_after(self, {amqp.serialization.GenericContent: "_serialize_properties"})
        restore_after(self, {amqp.Channel: "basic_publish"})
        publishing.install(Celery(set_as_current=False), new_path())

    def test_a_copy_is_kombus(self):
        entities = [Exchange(""), Exchange("", channel=object()), type("Own", (Exchange,), {})(""), Queue("q")]
        entities += [Exchange(**{name: one}) for name, _ in Exchange.attrs for one in ("transient", 0, 1, ())]
        expected = [(type(one), repr(vars(one))) for one in map(copy, entities)]
        self.install()
        copy(Exchange("")).name = "changed"
        self.assertEqual([(type(one), repr(vars(one))) for one in map(copy, entities)], expected)

    def test_a_later_patch_is_called(self):
        self.install()
        with mock.patch.object(Exchange, "as_dict", lambda _: {"name": "patched"}):
            self.assertEqual(copy(Exchange("")).name, "patched")


class Sends(unittest.TestCase):
    def exchange(self, seed):
        """Returns what py-amqp has sent, and what it has heard of a broker whose frames arrive in pieces."""
        dice, heard, (near, far) = random.Random(seed), [], socket.socketpair()
        connection = amqp.Connection(on_blocked=heard.append)
        connection._transport = transport = amqp.transport.TCPTransport("127.0.0.1")
        transport.sock = near
        transport._setup_transport()
        connection.frame_writer = amqp.method_framing.frame_writer(connection, transport)
        connection.on_inbound_frame = amqp.method_framing.frame_handler(connection, connection.on_inbound_method)
        connection.client_properties = {"capabilities": {"connection.blocked": True}}
        channels = [amqp.Channel(connection, number) for number in (1, 2)]
        for channel, event in product(channels, ("basic_ack", "basic_nack")):
            channel.events[event].add(lambda *said, of=(channel.channel_id, event): heard.append((of, said)))
        methods = [(1, 60, 80)] * 5 + [(2, 60, 80), (1, 60, 120), (0, 10, 60)]
        frames = b"".join(
            struct.pack(">BHIHHQ?B", 1, number, 13, *method, tag, dice.random() < 0.3, 0xCE)
            for tag, (number, *method) in enumerate(dice.choices(methods, k=8))
        )
        with near, far:
            while frames:
                size = len(frames) % 21 + dice.choice([0, 5, 21, 21, 42])  # py-amqp waits after a whole header
                far.sendall(frames[:size])
                frames = frames[size:]
                route = {"exchange": dice.choice(["", "é"]), "routing_key": "key", "mandatory": dice.random() < 0.5}
                channels[0].basic_publish(amqp.Message("body"), **route, timeout=None)
            with suppress(socket.timeout):
                while True:
                    connection.drain_events(timeout=0)
            return far.recv(1 << 16), heard

    def test_frames_and_confirms_are_py_amqps(self):
        expected = [self.exchange(seed) for seed in range(200)]
        restore_after(self, {amqp.Channel: "basic_publish"})
        amqp_sends.install(new_path())
        self.assertEqual([self.exchange(seed) for seed in range(200)], expected)


class Patches(unittest.TestCase):
    def test_a_patch_is_found_whatever_it_poses_as(self):
        original = Settings.finalize
        for patch in (wraps(original)(lambda self: original(self)), partial(original), mock.Mock()):
            path = new_path()
            path.bypasses(Settings, "finalize")
            self.assertTrue(path.runs())
            with mock.patch.object(Settings, "finalize", patch):
                self.assertRaises(Unavailable, new_path().bypasses, Settings, "finalize")
                self.assertFalse(path.runs())
            self.assertEqual(path.state, "off: Settings.finalize is patched")


class LogLine(unittest.TestCase):
    def setUp(self):
        self.stream, root = io.StringIO(), logging.getLogger()
        self.handler = logging.StreamHandler(self.stream)
        self.addCleanup(root.setLevel, root.level)
        root.setLevel(logging.INFO)
        for owner, name, one in ((root, "handlers", [self.handler]), (trace, "info", trace.info)):
            patch = mock.patch.object(owner, name, one)
            patch.start()
            self.addCleanup(patch.stop)

    def install(self, form):
        self.handler.setFormatter(ColorFormatter(form))
        path = new_path()
        log_line.install(None, path)
        return path

    def test_the_line_is_celerys(self):
        original = trace.info
        path = self.install("[%(asctime)s: %(levelname)-6s/%(processName)s %(process)d %(name)s] 100%% %(message)s")
        with mock.patch("time.time", lambda: 1e9 + 0.25), mock.patch("time.time_ns", lambda: 10**18 + 250_000_000):
            for info in (original, trace.info):
                info(trace.LOG_RETRY, {"name": "é", "id": "%s", "exc": "a\nb"})
        text = self.stream.getvalue()
        self.assertEqual((text[: len(text) // 2], path.state), (text[len(text) // 2 :], "on"))
        self.assertIn(",250: INFO  /MainProcess", text)

    def test_a_handler_that_is_added_later_gets_its_records(self):
        path, records = self.install("%(message)s"), []
        handler = logging.Handler()
        handler.emit = records.append
        with mock.patch.object(logging.getLogger("celery"), "handlers", [handler]):
            trace.info("%(id)s", {"id": 1})
        self.assertEqual((records[0].data, self.stream.getvalue()), ({"id": 1}, "1\n"))
        self.assertEqual(path.state, "off: the app configures logging")

    def test_a_time_limit_in_the_write_does_not_reach_the_tracer(self):
        self.install("%(message)s")
        self.stream.write, self.handler.handleError = mock.Mock(side_effect=SoftTimeLimitExceeded), mock.Mock()
        trace.info("%(id)s", {"id": 1})
        self.handler.handleError.assert_called_once()

    def test_a_patch_that_redacts_lines_is_called(self):
        self.install("%(message)s")
        with mock.patch.object(logging.Formatter, "format", lambda *_: "***"):
            trace.info("%(id)s", {"id": "secret"})
        self.assertEqual(self.stream.getvalue(), "***\n")

    def test_a_format_with_other_fields_is_left_to_logging(self):
        self.assertRaisesRegex(Unavailable, "field lineno", self.install, "%(lineno)d %(message)s")
