"""The functions of `sync_to_async` run in the tracer's thread, while the coroutine and its loop go on."""

import asyncio
import signal
import sqlite3
import sys
import threading
import unittest
from contextlib import closing
from pathlib import Path
from unittest import mock
from uuid import uuid4

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from asgiref.local import Local
from asgiref.sync import ThreadSensitiveContext, async_to_sync, sync_to_async
from celeriac import coroutines
from celeriac.coroutines import loops, stand_in, tracer_thread
from celeriac.coroutines.database import connections
from celeriac.pools import sharing
from celery import Celery, Task, current_task, signals
from celery.exceptions import SoftTimeLimitExceeded, WorkerTerminate

#: It ends a test that would hang.
DEADLINE = 60
CURRENT, CARRIED = threading.local(), Local()


class InTenant(Task):
    def __call__(self, *args):
        outer = tenant()
        CURRENT.tenant = CARRIED.tenant = self.request.id
        try:
            return self.run(*args)
        finally:
            CURRENT.tenant = outer


def tenant():
    return getattr(CURRENT, "tenant", None)


def place():
    return tenant(), threading.get_ident()


async def ask():
    return await sync_to_async(place)()


async def beside_function(coroutine):
    """Awaits the coroutine while a function holds the tracer's thread."""
    loop = asyncio.get_running_loop()
    return await sync_to_async(lambda: asyncio.run_coroutine_threadsafe(coroutine, loop).result(DEADLINE))()


class Case(unittest.TestCase):
    def setUp(self):
        self.app = Celery(set_as_current=False, fixups=[])
        self.here = "shop", threading.get_ident()
        self.addCleanup(loops.close_idle)
        # Another test may have imported it.
        if module := sys.modules.pop("sqlalchemy.ext.asyncio", None):
            self.addCleanup(sys.modules.__setitem__, module.__name__, module)

    def result(self, function, shop="shop", base=InTenant):
        task = self.app.task(function, name=str(uuid4()), base=base, awaited_by="worker", shared=False, lazy=False)
        coroutines.prepare_task(task)
        return task.apply(task_id=shop, throw=True).result


class Threads(Case):
    def test_the_coroutine_and_its_functions_have_the_thread_of_the_base_class(self):
        async def body():
            await beside_function(asyncio.sleep(0))
            return {place(), *await asyncio.gather(ask(), ask(), asyncio.create_task(ask()))}

        self.assertEqual(self.result(body), {self.here})

    def test_the_loop_goes_on_with_all_values_while_a_function_runs(self):
        async def look():
            added.value = CURRENT.author = "ann"
            return tenant(), CARRIED.tenant, current_task.request.id

        async def body():
            seen = [await beside_function(look()) for _ in range(2)]
            return seen, await sync_to_async(lambda: (CURRENT.author, added.value))()

        added = threading.local()
        self.assertEqual(self.result(body), ([("shop",) * 3] * 2, ("ann", "ann")))

    def test_a_thread_sensitive_context_gets_no_thread_of_its_own(self):
        async def body():
            async with ThreadSensitiveContext():
                return await ask()

        self.assertEqual(self.result(body), self.here)

    def test_a_timeout_ends_the_wait_for_a_function(self):
        async def body():
            with self.assertRaises(asyncio.TimeoutError):
                await asyncio.wait_for(sync_to_async(ended.wait)(DEADLINE), 0.05)
            ended.set()
            return await ask()

        ended = threading.Event()
        self.assertEqual(self.result(body), self.here)

    def test_threads_keep_their_tenants_apart(self):
        async def look():
            both.wait(DEADLINE)
            return tenant()

        async def body():
            return await beside_function(look()), (await ask())[0]

        both, seen = threading.Barrier(2), {}
        threads = [threading.Thread(target=lambda n=n: seen.update({n: self.result(body, n)})) for n in "ab"]
        self.app.finalize()
        for step in threading.Thread.start, threading.Thread.join:
            list(map(step, threads))
        self.assertEqual(seen, {"a": ("a", "a"), "b": ("b", "b")})

    def test_the_loop_stays_in_its_thread_for_sqlalchemy(self):
        async def own_place():
            return place()

        async def body():
            return await beside_function(own_place())

        with mock.patch.dict(sys.modules, {"sqlalchemy.ext.asyncio": mock.Mock()}):
            self.assertFalse(stand_in.is_possible())
            self.assertEqual(self.result(body), self.here)


class WithoutHooks(Case):
    def setUp(self):
        super().setUp()
        # Another test may have configured Django, or connected receivers.
        self.patch(connections, "are_configured", lambda: False)
        for each in (*sharing.SIGNALS, signals.worker_process_init):
            self.patch(each, "receivers", [])
            self.addCleanup(each.sender_receivers_cache.clear)
            each.sender_receivers_cache.clear()

    def patch(self, *args):
        (patcher := mock.patch.object(*args)).start()
        self.addCleanup(patcher.stop)

    def plain(self, function):
        return self.result(function, base=Task)

    def test_the_coroutine_keeps_its_thread_beside_a_function(self):
        async def query(connection):
            return connection.execute("select 1").fetchall()

        async def body():
            with closing(sqlite3.connect(":memory:")) as connection:
                return await beside_function(query(connection))

        self.assertEqual(self.plain(body), [(1,)])

    def test_the_task_ends_before_a_function_that_it_has_given_up(self):
        def block(began, released, ended):
            began.set()
            released.wait(DEADLINE)
            ended.set()

        async def body():
            waiting = asyncio.ensure_future(sync_to_async(block)(*events))
            await asyncio.to_thread(events[0].wait, DEADLINE)
            with self.assertRaises(asyncio.TimeoutError):
                await asyncio.wait_for(waiting, 0)

        async def in_async_code():
            self.plain(body)

        for run in lambda: self.plain(body), lambda: asyncio.run(in_async_code()):
            events = _, released, ended = [threading.Event() for _ in range(3)]
            run()
            self.assertFalse(ended.is_set())
            released.set()

    def test_functions_have_the_thread_of_a_task_around_an_eager_call(self):
        def outer():
            return self.plain(ask)

        self.assertEqual(self.result(outer), self.here)

    def test_functions_have_the_thread_of_worker_process_init(self):
        signals.worker_process_init.connect(lambda **_: None, weak=False)
        self.assertEqual(self.plain(ask), place())

    def test_django_may_have_a_tenant_without_any_hook(self):
        task = self.app.task(ask, shared=False, lazy=False)
        self.assertFalse(tracer_thread.may_have_state(task))
        self.patch(connections, "are_configured", lambda: True)
        self.assertTrue(tracer_thread.may_have_state(task))


class Nesting(Case):
    def test_an_old_asgiref_finds_the_loop_running(self):
        async def body():
            is_running = sync_to_async(asyncio.get_running_loop().is_running)
            return await asyncio.gather(is_running(), is_running())

        with mock.patch("asgiref.__version__", "3.8.1"), mock.patch.object(stand_in, "PAUSE", DEADLINE):
            self.assertEqual(self.result(body), [True, True])

    def test_async_to_sync_works_within_a_function_and_after_the_task(self):
        async def body():
            return await sync_to_async(lambda: async_to_sync(ask)())(), await ask()

        self.assertEqual(self.result(body), (self.here, self.here))
        self.assertEqual(async_to_sync(ask)(), place())

    def test_a_function_makes_an_eager_call(self):
        async def body():
            return await sync_to_async(self.result)(ask, "inner"), await ask()

        self.assertEqual(self.result(body), (("inner", self.here[1]), self.here))

    def test_async_code_makes_an_eager_call(self):
        async def inner():
            return await sync_to_async(self.result)(ask)

        async def directly():
            return self.result(ask), self.result(inner)

        self.assertEqual(asyncio.run(directly()), (self.here, self.here))
        self.assertEqual(async_to_sync(inner)(), self.here)

    def test_a_function_leaves_the_current_loop_alone(self):
        def runs_own():
            self.assertRaises(RuntimeError, asyncio.get_event_loop)
            asyncio.run(asyncio.sleep(0))

        async def body():
            await sync_to_async(runs_own)()

        asyncio.set_event_loop(loop := asyncio.new_event_loop())
        self.addCleanup(loop.close)
        self.addCleanup(asyncio.set_event_loop, None)
        self.result(body)
        self.assertIs(asyncio.get_event_loop(), loop)


class Interruptions(Case):
    def setUp(self):
        super().setUp()
        previous = signal.signal(signal.SIGUSR1, mock.Mock(side_effect=SoftTimeLimitExceeded))
        self.addCleanup(signal.signal, signal.SIGUSR1, previous)
        self.stopped = []

    def hang(self):
        try:
            signal.raise_signal(signal.SIGUSR1)
            threading.Event().wait(DEADLINE)
        except SoftTimeLimitExceeded:
            self.stopped.append(tenant())
            raise

    def test_a_soft_limit_stops_the_function_and_the_coroutine_cleans_up_in_its_tenant(self):
        async def body():
            try:
                await sync_to_async(function)()
            except SoftTimeLimitExceeded:
                return await ask()

        for function in self.hang, lambda: async_to_sync(sync_to_async(self.hang))():  # noqa: B007
            self.assertEqual(self.result(body), self.here)
        self.assertEqual(self.stopped, ["shop"] * 2)

    def test_a_shutdown_ends_the_task_even_if_nothing_awaits_the_function(self):
        async def body():
            await asyncio.gather(sync_to_async(mock.Mock(side_effect=WorkerTerminate))(), return_exceptions=True)
            await asyncio.sleep(DEADLINE)

        self.assertRaises(WorkerTerminate, self.result, body)
