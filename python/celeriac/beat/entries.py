"""Describes the entries of `beat_schedule` to the messenger, which decides when they are due. Times are microseconds.

The messenger computes intervals and crontabs itself. About any other schedule, an `external` one, it asks `is_due`.
It also compares two digests with those of other schedulers (`crates/beat/src/entry.rs`). `details` is part of the id of
an entry's definition. Of the definitions with the same name and `destination`, only the newest runs.
"""

from __future__ import annotations

import hashlib
import re
import time
from collections.abc import Mapping
from contextlib import suppress
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum
from pathlib import PurePath
from typing import Any
from uuid import UUID

from celery import schedules
from celery.app.routes import MapRoute
from celery.utils.time import timezone as zones
from kombu import Exchange, Queue

SECOND = 1_000_000
#: The options that `details` hashes: the route, and the headers, which may say for whom a task is.
DESTINATION = ("queue", "exchange", "routing_key", "headers")
CRON_FIELDS = ("minute", "hour", "day_of_month", "month_of_year", "day_of_week")


def describe(entry: Any) -> tuple[Any, ...]:
    """Returns the task's name, the digest by `details`, the kind of schedule, the schedule and its time zone."""
    if not isinstance(entry.task, str) or not entry.task:
        raise TypeError(f"task must be the name of a task, not {entry.task!r}")
    if not hasattr(entry.schedule, "is_due"):
        raise TypeError(f"schedule must be a number, a timedelta or a schedule, not {entry.schedule!r}")
    return (text(entry.task), details(entry), *schedule_of(entry.schedule))


def schedule_of(schedule: Any) -> tuple[str, Any, str | None]:
    if type(schedule) is schedules.schedule and not schedule.relative:
        return "every", schedule.run_every // timedelta(microseconds=1), None
    if type(schedule) is schedules.crontab and (zone := zone_of(schedule)):
        # Celery keeps each field twice: as a set of numbers, and in `_orig_*` as the app has given it.
        fields = ((getattr(schedule, name), getattr(schedule, f"_orig_{name}")) for name in CRON_FIELDS)
        parts = ("*" if given == "*" else ",".join(map("{:d}".format, sorted(values))) for values, given in fields)
        return "cron", " ".join(parts), zone
    return "external", text(re.sub(" at 0x[0-9a-f]+", "", repr(schedule))), None


def zone_of(crontab: Any) -> str | None:
    """The name of a crontab's time zone, which `nowfun` may replace. `None` if `nowfun` is not the real clock."""
    zone = crontab.tz
    if crontab.nowfun is not None:
        now = crontab.now()
        zone = now.tzinfo if now.tzinfo and abs(now.timestamp() - time.time()) < 1 else None
    if zone is timezone.utc:
        return "UTC"
    return "local" if zone is zones.local else getattr(zone, "key", None) or getattr(zone, "zone", None)


def details(entry: Any) -> str:
    """A digest of the arguments and the route. All schedulers must get the same one, so dynamic routers are skipped."""
    app = entry.app
    routes = (router(entry.task) for router in app.amqp.routes if isinstance(router, MapRoute))
    route: Any = next(filter(None, routes), {})
    task = app.tasks.get(entry.task)
    destination = [entry.options.get(name) or getattr(task, name, None) or route.get(name) for name in DESTINATION]
    return digest([entry.args or (), entry.kwargs, destination])


def destination(entry: Any) -> str:
    """A digest of the entry's route, by all routers. Entries that differ in it, as staging's do, run side by side."""
    app, route = entry.app, None
    task = app.tasks.get(entry.task)
    with suppress(Exception):  # the error appears when the task is sent
        route = app.amqp.router.lookup_route(entry.task, entry.args or (), entry.kwargs, dict(entry.options), task)
    route = route if isinstance(route, Mapping) else {"queue": route}
    queue, exchange, key = (
        entry.options.get(name) or getattr(task, name, None) or route.get(name)
        for name in ("queue", "exchange", "routing_key")
    )
    return digest([queue or app.conf.task_default_queue, exchange, key])


def digest(value: Any) -> str:
    return hashlib.sha256(ascii(stable(value)).encode()).hexdigest()[:16]


def stable(value: Any) -> Any:
    """The part of a value that is equal in all processes. Of a date or another object, only the type counts."""
    if value is None or type(value) in (bool, int, float, str, bytes):
        return value
    if isinstance(value, (str, int, float, Decimal, Enum, PurePath, UUID, timedelta)):
        return str(value)
    if isinstance(value, Mapping):
        return sorted(((str(key), stable(item)) for key, item in value.items()), key=ascii)
    if isinstance(value, (list, tuple)):
        return [stable(item) for item in value]
    if isinstance(value, (set, frozenset)):
        return sorted(map(stable, value), key=ascii)
    if isinstance(value, (Queue, Exchange)):
        return getattr(value, "alias", None) or value.name  # a `Broadcast` has a random name
    return type(value).__qualname__


def text(value: Any) -> str:
    """Valid Unicode, whatever the value is."""
    return str(value).encode(errors="backslashreplace").decode()


def micros(moment: datetime) -> int:
    """As in Celery, a time without a zone is in UTC."""
    return round((moment if moment.tzinfo else moment.replace(tzinfo=timezone.utc)).timestamp() * SECOND)


def on_clock_of(entry: Any, moment: int) -> datetime:
    """A time as the entry's own clock shows it, which may have any zone, none, or an offset."""
    now = entry.default_now()
    offset = round(micros(now) / SECOND - time.time()) * SECOND
    utc = datetime.fromtimestamp(0, timezone.utc) + timedelta(microseconds=moment + offset)
    return utc.astimezone(now.tzinfo) if now.tzinfo else utc.replace(tzinfo=None)


def is_due(entry: Any, last_run: int) -> tuple[int | None, int | None]:
    """Returns how late the entry is (`None` if not due), and the pause until the next check (`None` if unknown)."""
    entry.last_run_at = on_clock_of(entry, last_run)
    due, pause = entry.is_due()
    is_known = isinstance(pause, (int, float)) and pause < 2**32  # excludes infinity and NaN too
    return overdue(entry) if due else None, int(max(pause, 0) * SECOND) if is_known else None


def overdue(entry: Any) -> int:
    """How late a due entry is, or 0. Only the estimates of Celery's and django-celery-beat's schedules are trusted."""
    with suppress(Exception):
        if type(entry.schedule).is_due.__module__.startswith(("celery.", "django_celery_beat.")):
            return max(0, int(-entry.schedule.remaining_estimate(entry.last_run_at).total_seconds() * SECOND))
    return 0
