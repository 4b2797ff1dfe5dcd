"""Resumable tasks. Each works through items until a file with its name exists."""

import asyncio
import json
import os
import sys
import time
from decimal import Decimal

from celery import Celery, chain, chord  # noqa: F401
from celery.worker.request import Request

sys.path.append(os.environ["PACKAGE"])
from celeriac import each, step  # noqa: E402

app = Celery("proj")
app.conf.update(json.loads(os.environ.get("SETTINGS", "{}")))
OPTIONS = {"bind": True, "resumable": True, **json.loads(os.environ.get("OPTIONS", "{}"))}


class OwnRequest(Request):
    pass


def note(name, text):
    with open(f"{name}.notes", "a") as notes:
        notes.write(f"{text}\n")
    return Decimal("1.10")


def numbers(name):
    return lambda after: [] if after and os.path.exists(name) else [0 if after is None else after + 1]


def takes(name):
    return os.path.exists(name) and not os.remove(name)


@app.task(**OPTIONS)
def export(self, name, pause=0.02):
    note("runs", name)
    price = step("open", note, name, "open")
    if os.path.exists("new-step"):
        step("<new>", int)
    for item in each("items", numbers(name)):
        if takes("fail"):
            raise ValueError(item)
        if takes("retry"):
            raise self.retry(countdown=0)
        if takes("crash"):
            os._exit(1)
        note(name, item)
        time.sleep(pause)
    step("close", note, name, "close")
    return repr(price)


@app.task(**OPTIONS)
async def export_async(self, name):
    async def noted(text):
        return note(name, text)

    price = await step("open", noted, "open")
    async for item in each("items", numbers(name)):
        await asyncio.sleep(0.02, note(name, item))
    await step("close", noted, "close")
    return repr(price)


@app.task(**OPTIONS)
def export_shops(self):
    """Only the second of its three shops has many orders."""
    names = ["before", "a", "later"]
    shops = each("shops", lambda after: range(0 if after is None else after + 1, 3), state=0)
    for shop in shops:
        shops.state += 1_000_000
        for order in each("orders", numbers("a" if shop == 1 else ".")):
            note(names[shop], order)
            shops.state += 1
            time.sleep(0.02)
    return shops.state


@app.task
def echo(value):
    note("echo", value)
    return value


def print_states():
    """The tasks' states after each event, as Flower gets them from Celery."""

    def on_event(event):
        state.event(event)
        print(event["type"], *(task.state for task in state.tasks.values()))

    state = app.events.State()
    app.events.Receiver(app.connection(), handlers={"*": on_event}).capture()


def outcome(task_id):
    result = app.AsyncResult(task_id)
    result.get(timeout=100, propagate=False)
    return f"{result.state} {result.result}"
