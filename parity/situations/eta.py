"""Tasks that wait for their time."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from datetime import datetime, timedelta, timezone
from typing import Any
from zoneinfo import ZoneInfo

from parity.bodies import retries, returns
from parity.situation import Message, Situation, Worker
from parity.steps import ends, sends

#: Longer than `measures.SOON`, and not so long that the suite waits for it.
WAIT = 4
PLAIN = Worker("times")
BERLIN = Worker("times in Berlin", settings={"timezone": "Europe/Berlin"})
LOCAL = Worker("local times", settings={"timezone": "Europe/Berlin", "enable_utc": False})
SYSTEM = Worker("system time", settings={"enable_utc": False}, environment={"TZ": "America/New_York"})
#: Ends while tasks wait for months.
MONTHS = Worker("months", steps=[sends("SIGTERM"), ends])
MONTHS_BERLIN = Worker("months in Berlin", settings={"timezone": "Europe/Berlin"}, steps=[sends("SIGTERM"), ends])
FEW = Worker("few times", settings={"worker_eta_task_limit": 4}, concurrency=2)
FATAL = "Celery's worker ends, and the message waits for the next one."
EMPTY = Worker("empty time")
LATE = {"acks_late": True}
YEAR = datetime.now(timezone.utc).year + 1


def after(seconds: float, zone: str = "UTC", is_naive: bool = False) -> Callable[[], Mapping[str, Any]]:
    """An ETA that is so far away, as a clock in that zone shows it."""

    def options() -> Mapping[str, Any]:
        time = datetime.now(ZoneInfo(zone)) + timedelta(seconds=seconds)
        return {"eta": time.replace(tzinfo=None) if is_naive else time}

    return options


def text(*, month: int, day: int, hour: int, minute: int = 0, zone: str = "", fold: int = 0) -> Mapping[str, Any]:
    """A time of next year."""
    tzinfo = ZoneInfo(zone) if zone else None
    return {"eta": datetime(YEAR, month, day, hour, minute, tzinfo=tzinfo, fold=fold)}


def last_sunday(month: int) -> int:
    """The day on which Europe changes its clocks."""
    return 31 - datetime(YEAR, month, 31).isoweekday() % 7


def far(title: str, setting: str, worker: Worker, eta: Mapping[str, Any], **fields: Any) -> Situation:
    """Waits for months, so the worker gives it back."""
    return Situation(
        title, setting, worker, returns, calls=[eta], reach="received", end="sent", shows=["eta"], **fields
    )


SPRING: dict[str, Any] = {"month": 3, "day": last_sunday(3), "hour": 2, "minute": 30, "zone": "Europe/Berlin"}
AUTUMN: dict[str, Any] = {"month": 10, "day": last_sunday(10), "hour": 2, "minute": 30, "zone": "Europe/Berlin"}
Z = "timezone"

SITUATIONS = [
    Situation("countdown", "countdown", PLAIN, returns, calls=[{"countdown": WAIT}], shows=["delay"]),
    Situation("acks_late, countdown", "countdown", PLAIN, returns, LATE, calls=[{"countdown": WAIT}], shows=["delay"]),
    Situation("countdown=0", "countdown", PLAIN, returns, calls=[{"countdown": 0}], shows=["delay"]),
    Situation("countdown is negative", "countdown", PLAIN, returns, calls=[{"countdown": -5}], shows=["delay"]),
    Situation("the ETA has passed", "eta", PLAIN, returns, calls=[after(-60)], shows=["delay"]),
    Situation("the ETA is in UTC", "eta", PLAIN, returns, calls=[after(WAIT)], shows=["delay"]),
    Situation("the ETA is in Tokyo's time", Z, PLAIN, returns, calls=[after(WAIT, "Asia/Tokyo")], shows=["delay"]),
    Situation(
        "the ETA is in Kathmandu's time, 5:45 from UTC",
        Z,
        PLAIN,
        returns,
        calls=[after(WAIT, "Asia/Kathmandu")],
        shows=["delay"],
    ),
    Situation("the ETA has no zone", "enable_utc", PLAIN, returns, calls=[after(WAIT, is_naive=True)], shows=["delay"]),
    Situation(
        "the ETA has no zone; the app's zone is Berlin",
        Z,
        BERLIN,
        returns,
        calls=[after(WAIT, "Europe/Berlin", is_naive=True)],
        end="received",
        shows=["delay"],
    ),
    Situation(
        "the ETA is UTC without a zone; the app's zone is Berlin",
        Z,
        BERLIN,
        returns,
        calls=[after(WAIT, is_naive=True)],
        shows=["delay"],
    ),
    Situation("countdown; the app's zone is Berlin", Z, BERLIN, returns, calls=[{"countdown": WAIT}], shows=["delay"]),
    Situation(
        "enable_utc=False, the ETA has no zone",
        "enable_utc",
        LOCAL,
        returns,
        calls=[after(WAIT, "Europe/Berlin", is_naive=True)],
        end="received",
        shows=["delay"],
    ),
    Situation(
        "enable_utc=False, countdown", "enable_utc", LOCAL, returns, calls=[{"countdown": WAIT}], shows=["delay"]
    ),
    Situation(
        "enable_utc=False, the ETA is in UTC", "enable_utc", LOCAL, returns, calls=[after(WAIT)], shows=["delay"]
    ),
    Situation(
        "enable_utc=False, no timezone, the ETA is in UTC",
        "enable_utc",
        SYSTEM,
        returns,
        calls=[after(WAIT)],
        shows=["delay"],
    ),
    Situation(
        "enable_utc=False, no timezone, the ETA is New York's time without a zone",
        "enable_utc",
        SYSTEM,
        returns,
        calls=[after(WAIT, "America/New_York", is_naive=True)],
        shows=["delay"],
    ),
    Situation("retry(countdown=...)", "countdown", PLAIN, retries(1, countdown=WAIT), shows=["pauses"]),
    Situation(
        "the ETA is not a valid time",
        "eta",
        PLAIN,
        returns,
        message=Message(headers={"eta": "soon"}),
        end="settled",
        intended="celeriac fails the task, so that its caller does not wait.",
    ),
    Situation(
        "the ETA is empty",
        "eta",
        EMPTY,
        returns,
        message=Message(headers={"eta": ""}),
        when="before",
        patience=8,
        shows=["exit code"],
        intended=FATAL,
    ),
    Situation(
        "a task after one whose ETA is empty",
        "eta",
        EMPTY,
        returns,
        when="before",
        patience=8,
        shows=["exit code"],
        intended=FATAL,
    ),
    Situation(
        "the ETA ends with Z",
        "eta",
        PLAIN,
        returns,
        message=Message(headers={"eta": "2001-01-01T00:00:00Z"}),
        shows=["delay"],
    ),
    Situation(
        "the ETA is a day without a time",
        "eta",
        PLAIN,
        returns,
        message=Message(headers={"eta": "2001-01-01"}),
        shows=["delay"],
    ),
    far("the worker ends while a task waits for its ETA", "eta", MONTHS, text(month=7, day=1, hour=12)),
    far("acks_late, the worker ends while a task waits", "eta", MONTHS, text(month=7, day=2, hour=12), task=LATE),
    far("12:00 in New York, in July", Z, MONTHS, text(month=7, day=1, hour=12, zone="America/New_York")),
    far("12:00 in New York, in December", Z, MONTHS, text(month=12, day=1, hour=12, zone="America/New_York")),
    far("12:00 without a zone; the app's zone is Berlin", Z, MONTHS_BERLIN, text(month=7, day=1, hour=12)),
    far("2:30 in Berlin, when clocks go from 2:00 to 3:00", Z, MONTHS_BERLIN, text(**SPRING)),
    far("2:30 in Berlin, when clocks go from 3:00 back to 2:00", Z, MONTHS_BERLIN, text(**AUTUMN)),
    far("the same 2:30 an hour later", Z, MONTHS_BERLIN, text(**AUTUMN, fold=1)),
    Situation(
        "more tasks wait than worker_eta_task_limit",
        "worker_eta_task_limit",
        FEW,
        returns,
        calls=[{"countdown": WAIT}] * 8,
        is_mixed=True,
        intended="Tasks above the limit return to the queue, so that the tasks behind them run.",
    ),
    Situation("a task behind them that can run", "worker_eta_task_limit", FEW, returns, shows=["delay"]),
]
