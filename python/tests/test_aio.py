"""`celeriac.aio` without servers. `tests/operations/tests/async_caller.rs` has the tests with them."""

import asyncio
import unittest

from celeriac import aio
from celery import Celery, _state, chord, exceptions, group


def new_app(**settings):
    return Celery(broker="memory://", set_as_current=False, **settings)


class Caller(unittest.IsolatedAsyncioTestCase):
    async def test_a_wait_outlasts_progress_and_the_timeout_of_another(self):
        app = new_app(backend="cache+memory://")
        result = await aio.send(app.signature("any"), queue="aio")
        long_wait = asyncio.create_task(aio.wait(result.id, app=app, timeout=60))
        app.backend.store_result(result.id, 1, "PROGRESS")
        for kind in TimeoutError, exceptions.TimeoutError:
            with self.assertRaises(kind):
                await aio.wait(result, timeout=0.03)
        app.backend.mark_as_done(result.id, 2)
        self.assertEqual(await long_wait, 2)

    async def test_eager_tasks_nest_and_fail(self):
        app = new_app(task_always_eager=True)

        @app.task(shared=False)
        def invert(number):
            return 1 / number

        @app.task(shared=False)
        def outer(numbers):
            return asyncio.run(aio.send(invert.s(sum(numbers)), timeout=60)).result

        sends = [aio.send(chord([invert.s(1), invert.s(1)], outer.s())) for _ in range(10)]
        self.assertEqual([await aio.wait(result) for result in await asyncio.gather(*sends)], [0.5] * 10)
        self.assertFalse(_state.task_join_will_block())
        with self.assertRaises(ZeroDivisionError):
            await aio.wait(await aio.send(group(invert.s(1), invert.s(0))))

    async def test_what_can_never_end_is_refused(self):
        for call, kind in [
            (aio.send(print), TypeError),
            (aio.wait("id"), TypeError),
            (aio.wait("id", app=new_app()), NotImplementedError),
            (aio.wait("", app=new_app(backend="cache+memory://")), ValueError),
            (aio.wait("a\0", app=new_app(backend="cache+memory://")), ValueError),
            (aio.wait(new_app(backend="rpc://").AsyncResult("id")), ValueError),
        ]:
            with self.assertRaises(kind):
                await asyncio.wait_for(call, 60)
