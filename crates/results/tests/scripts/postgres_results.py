"""Runs the functions that its arguments name, for `orm/python.rs`."""

import sys
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from uuid import UUID
from zoneinfo import ZoneInfo

from celery.app.task import Context
from postgres_app import app

VALUES = [
    [0, 255, 65535, -1, -(2**63), 2**64 - 1],
    -(10**700),
    0.1,
    "é \U0001f409 \0",
    "long " * 20000,
    b"\0\xff",
    {"a": [1, None], "7": True},
    datetime(2026, 11, 21, 2, 40, 30, 778324, timezone.utc),
    datetime(2026, 11, 21, 2, 40, 30, 0, ZoneInfo("UTC")),
    datetime(2026, 11, 21, 2, 40, 30, 0, timezone(-timedelta(hours=3, minutes=30))),
    datetime(2026, 11, 21, 2, 40, 30),
    date(2026, 11, 21),
    time(2, 40, 30, 1),
    Decimal("1.10"),
    UUID("b8c2bd63-1600-458c-96ba-5c928216453f"),
]


def rename():
    app.conf.database_table_schemas = {"task": "jobs"}
    app.conf.database_table_names = {"task": "Tasks", "group": "groups"}


def write():
    request = Context(id="python", task="tasks.add", args=[2], kwargs={}, hostname="python@host")
    values = [{"a": (1, None), 7: True} if isinstance(value, dict) else value for value in VALUES]
    app.backend.mark_as_done("python", values, request)
    app.backend.mark_as_failure("python-failure", KeyError("no"))
    result = app.AsyncResult("python")
    app.GroupResult("python-group", [result, app.GroupResult("inner", [result])]).save()


def read():
    result = app.AsyncResult("rust")
    for seen, expected in zip(result.get(timeout=30), VALUES):
        assert (type(seen), seen, str(seen)) == (type(expected), expected, str(expected)), seen
    assert result.worker == "rust@host"
    assert result.args in ([2, "x"], "(2, 'x')"), result.args
    assert isinstance(result.date_done, datetime)

    failure = app.AsyncResult("rust-failure")
    assert repr(failure.get(timeout=30, propagate=False)) == "KeyError('no')"
    assert failure.traceback == "Trace"
    assert app.GroupResult.restore("rust-group").get(timeout=30) == [VALUES, [VALUES]]


def admin():
    import postgres_app
    from django.contrib.admin import site
    from django.contrib.auth.models import User
    from django.test import RequestFactory
    from django.urls import path
    from django_celery_results.models import GroupResult, TaskResult

    postgres_app.urlpatterns.append(path("admin/", site.urls))
    request = RequestFactory().get("/")
    request.user = User.objects.create(username="admin", is_staff=True, is_superuser=True)
    row = TaskResult.objects.get(task_id="rust")
    assert row.date_created == row.date_started < row.date_done
    tasks, groups = site._registry[TaskResult], site._registry[GroupResult]
    for page, text in [
        (tasks.changelist_view(request), "tasks.add"),
        (tasks.change_view(request, str(row.pk)), "(2, &#x27;x&#x27;)"),
        (groups.changelist_view(request), "rust-group"),
    ]:
        assert text in page.render().content.decode(), text


for name in sys.argv[1:]:
    globals()[name]()
