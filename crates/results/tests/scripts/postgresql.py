"""Acts as Python's caller and worker for `postgresql/python.rs`. It runs the functions that its arguments name."""

import json
import sys
from decimal import Decimal

from celery.app.task import Context
from celery.signals import before_task_publish
from postgres_app import app, total

VALUE = [1, "é \0", Decimal("1.10")]


@before_task_publish.connect
def report(sender, body, **_):
    print(json.dumps(body[0]))


def write():
    request = Context(id="python", task="add", hostname="python@host", args=[2], argsrepr="(2,)")
    app.backend.mark_as_done("python", VALUE, request)
    app.backend.mark_as_failure("python-failure", KeyError("no"))
    result = app.AsyncResult("python")
    app.GroupResult("python-group", [result, app.GroupResult("inner", [result])]).save()


def read():
    assert app.AsyncResult("rust").get(timeout=30) == VALUE
    assert repr(app.AsyncResult("rust-failure").get(timeout=30, propagate=False)) == "KeyError('no')"
    assert app.GroupResult.restore("rust-group").get(timeout=30) == [VALUE, [VALUE]]


def end_parts():
    for group in ("python-last", "nested", "rust-last"):
        app.backend.mark_as_done("a", "a", Context(id="a", group=group, group_index=0, chord=total.s()))


for name in sys.argv[1:]:
    globals()[name]()
