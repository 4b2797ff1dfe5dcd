"""The Python twins of the tasks in `moved_task/twins.rs` and of the example `hello`, and the checks of their client."""

import os
from datetime import timedelta

from celery import Celery, chord
from kombu.utils.json import register_type

register_type(timedelta, "timedelta", timedelta.total_seconds, lambda seconds: timedelta(seconds=seconds))
app = Celery("shop", task_routes={"*.moved": "rust", "tasks.sleep": "rust"}, accept_content=["json", "pickle"])
app.conf.celeriac_limits_url = os.environ["BACKEND"]
# The databases of a Redis server share their channels, so each test needs an id of its own.
ERRBACK = f"errback-{os.getcwd()}"
FOREIGN = [timedelta(hours=1), "caf\udce9"]


class Overdrawn(Exception):
    pass


def twin(name, **options):
    @app.task(name=name, **options)
    def task(value=None, most=float("inf")):
        return "Python"

    return task


retried = {"autoretry_for": [Overdrawn], "retry_kwargs": {"max_retries": 2, "countdown": 0}}
echo, parse, half = (twin(f"{name}.moved") for name in ("echo", "parse", "half"))
fail, fail_often = twin("fail.moved", **retried), twin("fail_often.moved", **retried)
hang, once = twin("hang.moved", time_limit=0.1), twin("once.moved", unique=True, unique_period=600)
sleep = twin("tasks.sleep")
twin("tasks.flaky", max_retries=5)


@app.task
def same(value):
    return value


@app.task(bind=True, ignore_result=True)
def quiet(self, _):
    app.backend.mark_as_done("quiet", vars(self.request)["ignore_result"])


@app.task
def errback(request, exc, traceback):
    app.backend.mark_as_done(ERRBACK, type(exc).__name__)


def noted(name):
    return app.AsyncResult(name).get(timeout=100, propagate=False)


def expect(workflow, expected, **options):
    found = workflow.apply_async(**options).get(timeout=60, propagate=False)
    assert (type(found), repr(found)) == (type(expected), repr(expected)), ascii(found)


def check_foreign():
    expect(echo.s(FOREIGN) | same.s(), FOREIGN)
    # The part in Rust starts when Python's is counted, since that worker has one slot.
    expect(chord([same.s(FOREIGN), same.s(2) | half.s()], same.s()), [FOREIGN, 1])
    expect(half.s(2).set(serializer="pickle") | same.s(), "Python")
    expect(half.s(2) | same.s().set(serializer="pickle"), 1)
    (half.s(FOREIGN[0]) | same.s()).on_error(errback.s()).delay()
    assert noted(ERRBACK) == "TypeError"
    (half.s(2) | quiet.s()).delay()
    assert noted("quiet") is None


def check_maps():
    expect(half.map([2, 4]), [1, 2])
    expect(echo.starmap([[[1]], [[2]]]), [[1], [2]])
    expect(half.chunks([[2], [4], [6]], 2), [[1, 2], [3]], queue="rust")
    expect(fail.starmap([[]]), Overdrawn("after 0 retries"))


def check_options():
    expect(fail.s(), Overdrawn("after 2 retries"))
    expect(fail_often.s(), Overdrawn("after 3 retries"))
    assert type(noted(app.send_task(hang.name).id)).__name__ == "TimeLimitExceeded"
    assert [type(noted(once.delay().id)).__name__ for _ in range(2)] == ["NoneType", "TaskRevokedError"]


def check_values():
    assert repr(noted(parse.delay("1,50").id)) == """EncodeError("'1,50' is not a valid Decimal")"""
    expect(half.s("x"), TypeError("half() argument 'value': expected int, got str 'x'"))
    assert repr(noted(half.delay(1).id)) == "Error('odd')"
