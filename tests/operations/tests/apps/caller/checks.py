"""What `celeriac.aio` promises. Each class needs other servers, which `async_caller.rs` starts."""

import asyncio
import gc
import multiprocessing
import os
import pickle
import signal
import socket
import threading
import unittest
import weakref
from contextvars import ContextVar
from pathlib import Path
from unittest.mock import patch

from celeriac import aio
from celeriac.aio import sending, subscriptions
from celery import Celery, chord, exceptions, group, signals, uuid
from celery.backends.redis import RedisBackend
from proj import app, backend, fail, plus, request, send_child, send_child_from_coroutine, summed, wait_for_child
from redis import Redis

DEADLINE = 90
stored = unittest.skipIf(backend == "rpc://", "only the sender gets a result")


async def call(signature, **options):
    return await aio.wait(await aio.send(signature, timeout=DEADLINE), timeout=DEADLINE, **options)


async def until(condition):
    async def poll():
        while not await asyncio.to_thread(condition):
            await asyncio.sleep(0.02)

    await asyncio.wait_for(poll(), DEADLINE)


def sockets():
    return sum(path.is_socket() for path in Path("/proc/self/fd").iterdir())


class Decrypting(RedisBackend):
    def get(self, key):
        return super().get(key).replace(b"secret", b"plain")


class Checks(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)
        writers, sendall = set(), socket.socket.sendall
        spy = patch.object(socket.socket, "sendall", lambda *args: writers.add(threading.get_ident()) or sendall(*args))
        spy.start()
        self.addCleanup(spy.stop)
        self.addCleanup(lambda: self.assertNotIn(threading.get_ident(), writers, "the loop has written to a server"))
        self.addCleanup(gc.collect)


class WithWorker(Checks):
    async def test_signatures(self):
        frozen = plus.s(1, 1) | plus.s(5)
        if backend == "rpc://":
            frozen.freeze()
        for signature, value in [
            (plus.s(1, 2), 3),
            (app.signature("proj.plus", (2, 2)), 4),
            (frozen, 7),
            (plus.s(1, 1).set(ignore_result=True), None),
            (plus.s(1, 1).set(ignore_result=True) | plus.s(1), 3),
            (group(plus.s(n, n) for n in range(3)), [0, 2, 4]),
            (group([]), []),
            (group(plus.s(0, 0), plus.s(1, 1) | group(plus.s(1), plus.s(2))), [0, [3, 4]]),
            (plus.chunks([(1, 1), (2, 2), (3, 3)], 2), [[2, 4], [6]]),
        ]:
            self.assertEqual(await call(signature), value)

    @stored
    async def test_chords(self):
        self.assertEqual(await call(chord([plus.s(1, 1), plus.s(2, 2)], summed.s()) | plus.s(1)), 7)
        self.assertEqual(await call(chord((plus.s(n, n) for n in range(3)), summed.s())), 6)
        with self.assertRaises(KeyError):
            await call(chord([plus.s(1, 1), fail.s()], summed.s()))

    async def test_failures(self):
        for signature in fail.s(), fail.s() | plus.s(1), group(plus.s(1, 1).set(queue="unread"), fail.s()):
            with self.assertRaisesRegex(KeyError, "wrong"):
                await call(signature)
        self.assertEqual(repr(await call(group(plus.s(1, 1), fail.s()), propagate=False)), "[2, KeyError('wrong')]")
        with self.assertRaises(TypeError):
            await aio.send(plus.s(1))
        with self.assertRaisesRegex(RuntimeError, "Never call"):
            await call(wait_for_child.s())

    async def test_a_revoked_parent_ends_the_wait(self):
        task_id = uuid()
        await asyncio.to_thread(app.control.revoke, task_id, reply=True, limit=1, timeout=DEADLINE)
        with self.assertRaises(exceptions.TaskRevokedError):
            await call(plus.s(1, 1).set(task_id=task_id) | plus.s(1))

    async def test_signals_have_the_context_of_their_caller(self):
        trace = ContextVar("trace")

        def stamp(headers, **_):
            headers["trace"] = trace.get()

        async def traced(number):
            trace.set(number)
            return await call(request.s("trace"))

        signals.before_task_publish.connect(stamp)
        self.addCleanup(signals.before_task_publish.disconnect, stamp)
        self.assertEqual(await asyncio.gather(*map(traced, range(20))), list(range(20)))

    @stored
    async def test_a_task_is_the_parent_of_what_it_sends(self):
        for task in [send_child] + [send_child_from_coroutine] * (os.environ["WORKER"] == "Celeriac"):
            parent = await aio.send(task.s())
            child = await aio.wait(parent, timeout=DEADLINE)
            self.assertEqual(await aio.wait(child, app=app, timeout=DEADLINE), parent.id)

    async def test_a_result_still_has_its_blocking_methods(self):
        result = await aio.send(group(plus.s(1, 1), plus.s(2, 2)))
        self.assertEqual(await asyncio.to_thread(result.get, timeout=DEADLINE, interval=0.02), [2, 4])
        if backend.startswith("redis"):
            self.assertEqual(pickle.loads(pickle.dumps(result[0])), result[0])

    async def test_several_loops_await_one_result(self):
        result = await aio.send(plus.s(1, 2), countdown=0.2)
        waits = [asyncio.to_thread(asyncio.run, aio.wait(result, timeout=DEADLINE)) for _ in range(3)]
        self.assertEqual(await asyncio.gather(*waits), [3, 3, 3])
        self.assertEqual(result.state, "SUCCESS")

    async def test_a_forked_process_has_its_own_connections(self):
        await call(plus.s(1, 1))
        child = multiprocessing.get_context("fork").Process(target=lambda: os._exit(asyncio.run(call(plus.s(3, 4)))))
        child.start()
        await asyncio.to_thread(child.join)
        self.assertEqual((child.exitcode, await call(plus.s(2, 2))), (7, 4))

    async def test_a_thousand_waits_share_connections_and_leave_nothing(self):
        results = await asyncio.gather(*(aio.send(plus.s(n, n), queue="unread") for n in range(1000)))
        waits = [asyncio.create_task(aio.wait(result)) for result in results]
        self.assertEqual(await call(plus.s(1, 1)), 2)
        self.assertLess(threading.active_count(), 20)
        self.assertLess(sockets(), 45)
        self.assertTrue(all([wait.cancel() for wait in waits]))
        await asyncio.wait(waits)
        left = weakref.WeakSet(results)
        del results, waits
        await until(lambda: gc.collect() >= 0 and not left)


class OwnRedis(Checks):
    """The tests store the results themselves."""

    def setUp(self):
        self.redis = Redis.from_url(backend)

    async def subscribed(self, count):
        await until(lambda: len(self.redis.pubsub_channels()) == count)

    async def store(self, task_id, value, app=app):
        await asyncio.to_thread(lambda: app.backend.mark_as_done(task_id, value))

    def waiting(self, task_id, app=app):
        return asyncio.create_task(aio.wait(task_id, app=app, timeout=DEADLINE))

    async def test_only_a_wait_subscribes(self):
        for is_shared in False, True:
            other = Celery(backend=backend, set_as_current=False, result_backend_thread_safe=is_shared)
            result = await aio.send(chord([other.signature("a"), other.signature("b")], other.signature("c")))
            await self.subscribed(0)
            wait = self.waiting(result)
            await self.subscribed(3)
            wait.cancel()
            await self.subscribed(0)

    async def test_a_result_arrives_without_polling_and_only_from_its_store(self):
        with patch.object(subscriptions, "SWEEP", 1000):
            apps = [Celery(backend=f"{backend[:-1]}{number}", set_as_current=False) for number in (2, 3)]
            waits = [self.waiting("same", each) for each in apps]
            await until(lambda: self.redis.pubsub_numsub("celery-task-meta-same")[0][1] == 2)
            for number, each in enumerate(apps):
                await self.store("same", number, each)
                self.assertEqual(await waits[number], number)

    async def test_a_backend_may_read_in_its_own_way(self):
        other = Celery(backend=f"checks:Decrypting+{backend}", set_as_current=False)
        await self.store("own", "secret")
        self.assertEqual(await self.waiting("own", other), "plain")

    async def test_an_unreadable_result_fails_only_its_wait(self):
        bad, good = self.waiting("bad"), self.waiting("good")
        await self.subscribed(2)
        await asyncio.to_thread(self.redis.set, "celery-task-meta-bad", "{")
        with self.assertRaisesRegex(Exception, "Expecting"):
            await bad
        await self.store("good", 1)
        self.assertEqual(await good, 1)

    async def test_a_stall_times_out_and_drops_the_sends_that_have_not_begun(self):
        patient = self.waiting("stalled")
        await self.subscribed(1)
        os.kill(int(os.environ["REDIS_PID"]), signal.SIGSTOP)
        try:
            calls = [aio.send(plus.s(1, 1), queue="stalled", timeout=0.3) for _ in range(100)]
            errors = await asyncio.gather(*calls, aio.wait("stalled", app=app, timeout=0.3), return_exceptions=True)
        finally:
            os.kill(int(os.environ["REDIS_PID"]), signal.SIGCONT)
        self.assertTrue(all(isinstance(error, TimeoutError) for error in errors), errors)
        await aio.send(plus.s(1, 1))
        await self.store("stalled", 1)
        self.assertEqual(await patient, 1)
        self.assertLessEqual(await asyncio.to_thread(self.redis.llen, "stalled"), sending.THREADS)


class Outage(Checks):
    async def test_a_wait_outlasts_it(self):
        self.assertEqual(await call(plus.s(1, 1)), 2)
        wait = asyncio.create_task(aio.wait(await aio.send(plus.s(1, 2), queue="later"), timeout=DEADLINE))
        print("waiting")
        self.assertEqual(await wait, 3)
