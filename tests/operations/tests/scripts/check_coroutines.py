"""Coroutines that need celeriac, and others that the app runs itself."""

import asyncio
import contextlib
import functools

from asgiref.sync import async_to_sync
from celery import Task, current_app
from celery.concurrency.solo import TaskPool


class OwnPool(TaskPool):
    pass


class InContext(Task):
    def __call__(self):
        with contextlib.nullcontext():
            return self.run()


class Running(Task):
    def __call__(self):
        return asyncio.run(self.run())


async def body():
    pass


@functools.wraps(body)
def decorated():
    return asyncio.run(body())


@functools.wraps(body)
def bridged():
    return async_to_sync(body)()


current_app.task(body, name="plain")
current_app.task(body, name="retried", autoretry_for=(OSError,))
current_app.task(body, name="in_context", base=InContext)
current_app.task(body, name="own_base", base=Running)
current_app.task(body, name="declared", base=Running, awaited_by="app")
current_app.task(decorated, name="decorated")
current_app.task(bridged, name="bridged")
