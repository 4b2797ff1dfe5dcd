"""Prints seeded random cases: crontab, zone, time, the next run, and the error of Celery that was corrected in it.

The next run is that of Celery's `crontab`, unless one of its listed errors applies. A third of the times are near a
change of the clocks.
"""

import random
import sys
from datetime import datetime, timedelta, timezone
from zoneinfo import ZoneInfo

from celery import Celery
from celery.schedules import crontab

ZONES = [
    "UTC", "Europe/Berlin", "Europe/London", "Europe/Dublin", "America/New_York", "America/Los_Angeles",
    "America/Santiago", "America/Havana", "America/St_Johns", "America/Sao_Paulo", "Australia/Sydney",
    "Australia/Lord_Howe", "Pacific/Chatham", "Asia/Kolkata", "Asia/Kathmandu", "Asia/Tehran", "Africa/Cairo",
    "Africa/Casablanca", "Antarctica/Troll",
]
FIELDS = [(0, 59, []), (0, 23, []), (1, 31, []), (1, 12, ["jan", "mar", "oct"]), (0, 6, ["sun", "wed", "fri"])]
MINUTE, DAY = 60, 86400
rng = random.Random(30)


def part(low, high, names):
    def value():
        return rng.choice(names) if names and rng.random() < 0.3 else rng.randint(low, rng.choice([high, low + 3]))

    step = rng.randint(1, high)
    return rng.choice([f"{value()}", f"{value()}-{value()}", f"*/{step}", f"{value()}-{value()}/{step}"])


def field(low, high, names, share_of_stars):
    if rng.random() < share_of_stars:
        return "*"
    return ",".join(part(low, high, names) for _ in range(rng.choice([1, 1, 2, 3])))


def offset(time, zone):
    return datetime.fromtimestamp(time, zone).utcoffset()


def some_time(zone):
    time = rng.randrange(1_420_000_000, 1_750_000_000)
    if rng.random() < 1 / 3:
        for step in (7 * DAY, 3600):
            times = range(time, time + 200 * step, step)
            time = next((t for t in times if offset(t + step, zone) != offset(t, zone)), time)
        time += rng.randrange(-rng.choice([7200, 2 * DAY]), 3 * 3600)
    return time - rng.choice([0, time % MINUTE])


def of_celery(schedule, time, zone):
    now = datetime.fromtimestamp(time, zone)
    schedule.nowfun = lambda: now
    return time + int(schedule.remaining_estimate(now).total_seconds())


def is_run(schedule, time, zone):
    """The rule for one instant, without a search."""

    def matches(local):
        day = local.day in schedule.day_of_month and local.isoweekday() % 7 in schedule.day_of_week
        clock = local.hour in schedule.hour and local.minute in schedule.minute
        return day and clock and local.month in schedule.month_of_year

    local = datetime.fromtimestamp(time, zone)
    if matches(local) and (not local.fold or len(schedule.hour) == 24):
        return True
    skipped = datetime.fromtimestamp(time, timezone(offset(time - DAY, zone))).replace(tzinfo=zone)
    return matches(skipped) and skipped.timestamp() == time and skipped.time() != local.time()


def corrected(schedule, time, celerys, zone):
    """Tries every minute within three hours of a change of the clocks, where Celery may be wrong."""
    if celerys <= time:
        error, celerys = "in a repeated hour, it returns a time of the first pass", time + MINUTE - time % MINUTE
        repeated = offset(time - DAY, zone) - offset(time, zone)
        end = next(t for t in range(celerys, celerys + DAY, MINUTE) if not datetime.fromtimestamp(t, zone).fold)
        assert repeated > timedelta(0)
        celerys = of_celery(schedule, end - 1 - int(repeated.total_seconds()), zone)
    else:
        error = "none"
    for start in (time + MINUTE - time % MINUTE, celerys - 3 * 3600):
        if offset(start - 3 * 3600, zone) != offset(start + 6 * 3600, zone):
            minutes = range(start, min(start + 3 * 3600, celerys), MINUTE)
            if found := next((t for t in minutes if t > time and is_run(schedule, t, zone)), None):
                is_repeated = datetime.fromtimestamp(found, zone).fold
                kind = f"it leaves out {'the repeated hour' if is_repeated else 'a time in or just after a gap'}"
                return found, kind if error == "none" else error
    return celerys, error


def case(apps):
    texts = [field(*limits, share) for limits, share in zip(FIELDS, (0.1, 0.4, 0.7, 0.7, 0.6))]
    name = rng.choice(ZONES)
    zone, time = ZoneInfo(name), some_time(ZoneInfo(name))
    minute, hour, day, month, weekday = texts
    try:
        schedule = crontab(minute, hour, weekday, day, month, app=apps[name])
        celerys = of_celery(schedule, time, zone)
    except (RuntimeError, ValueError):  # February 30
        return case(apps)
    if celerys > 1_767_000_000:  # the two databases of zones may differ about the future
        return case(apps)
    return " ".join(texts), name, time, *corrected(schedule, time, celerys, zone)


apps = {name: Celery() for name in ZONES}
for name, app in apps.items():
    app.conf.timezone = name
for _ in range(int(sys.argv[1])):
    print(*case(apps), sep="|")
