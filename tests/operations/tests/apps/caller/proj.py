import asyncio
import os

from celeriac import aio
from celery import Celery

del os.environ["CELERY_RESULT_BACKEND"]
if "postgresql" in os.environ["BACKEND"]:
    from postgres_app import backend
else:
    backend = os.environ["BACKEND"]

app = Celery("proj", backend=backend)
app.conf.result_chord_retry_interval = 0.1


@app.task
def plus(x, y):
    return x + y


@app.task
def summed(numbers):
    return sum(numbers)


@app.task
def fail(*_):
    raise KeyError("wrong")


@app.task(bind=True)
def request(self, name):
    return getattr(self.request, name)


@app.task
def send_child():
    return asyncio.run(aio.send(request.s("parent_id"))).id


@app.task
def wait_for_child():
    return asyncio.run(aio.wait("any", app=app, timeout=1))


@app.task
async def send_child_from_coroutine():
    child = await aio.send(request.s("parent_id"))
    await aio.wait(child, disable_sync_subtasks=False)
    return child.id
