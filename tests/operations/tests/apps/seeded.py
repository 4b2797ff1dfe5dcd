"""Generates workflows around the task `similar` of `examples/catalog`, and prints a line for each."""

import datetime as dt
import time
import uuid
from decimal import Decimal
from pathlib import Path
from random import Random

import django
from catalog import app
from catalog.tasks import similar
from celery import chord, group
from kombu.utils.json import register_type

register_type(dt.timedelta, "timedelta", dt.timedelta.total_seconds, lambda seconds: dt.timedelta(seconds=seconds))
NOTES = Path("errbacks.notes")


def step(self, *values):
    return [self.request.delivery_info["routing_key"], *values]


keep = app.task(name="seeded.keep", bind=True)(step)
mail = app.task(name="seeded.mail", bind=True)(step)


@app.task
def same(value):
    return value


@app.task
def errback(request, exc, traceback, seed):
    with NOTES.open("a") as notes:
        notes.write(f"{seed}: errback for {request.task}: {type(exc).__name__}\n")


def text(dice):
    return "".join(dice.choices('aab é😀"\\\n\0', k=dice.randrange(4)))


def value(dice, depth=2):
    if depth and dice.random() < 0.6:
        items = [value(dice, depth - 1) for _ in range(dice.randrange(4))]
        return dice.choice([items, {text(dice): item for item in items}])
    number = dice.getrandbits(dice.choice([3, 40, 80]))
    at = dt.datetime.fromtimestamp(dice.uniform(0, 2e9), dt.timezone(dt.timedelta(hours=dice.randint(-9, 9))))
    numbers = [-number, number / 7, Decimal(number) / 100, float("inf"), uuid.UUID(int=number)]
    times = [at, at.date(), at.time(), dt.timedelta(seconds=number % 999)]
    return dice.choice([None, True, text(dice), text(dice) + "\udce9", dice.randbytes(3), *numbers, *times])


def workflow(seed):
    """Also returns whether it fails."""
    dice = Random(seed)

    def arguments():
        return [text(dice) for _ in range(dice.randrange(5))], dice.randrange(3)

    def moved():
        names, limit = arguments()
        call = dice.choice([similar.si(names, limit), similar.si(limit=limit, names=names)])
        return call.set(headers={"sent_ms": dice.getrandbits(41)})

    def python():
        return dice.choice([keep, mail]).s(value(dice))

    def part():
        return dice.choice([moved, python, lambda: moved() | python()])()

    def wrong():
        return dice.choice([similar.si(7, 1), similar.si(["a", "b"], "1"), similar.si([None, None], 1)])

    succeeding = [
        moved,
        lambda: moved() | python() | python(),
        lambda: same.s(arguments()[0]) | similar.s(1) | python(),
        lambda: group([part() for _ in range(3)]),
        lambda: chord([python(), part(), moved().set(countdown=3)], python()),
        lambda: moved() | chord([part(), part()], python()) | python(),
        lambda: chord([same.s(text(dice)) for _ in range(3)], similar.s(2)),
        lambda: similar.starmap([arguments() for _ in range(dice.randrange(4))]),
        lambda: similar.chunks([arguments() for _ in range(5)], 2).group(),
    ]
    failing = [wrong, lambda: python() | wrong() | python(), lambda: moved() | wrong()]
    kind = (succeeding + failing)[seed % len(succeeding + failing)]
    return (kind().on_error(errback.s(seed)), True) if kind in failing else (kind(), False)


def outcome(result):
    if hasattr(result, "results"):
        return [outcome(member) for member in result.results]
    found = result.get(timeout=100, interval=0.05, propagate=False)
    shown = type(found).__name__ if result.failed() else found
    return result.state, shown, outcome(result.parent) if result.parent is not None else None


def play(count):
    django.setup()
    NOTES.write_text("")
    workflows = [workflow(seed) for seed in range(count)]
    for seed, result in enumerate([one.apply_async() for one, _ in workflows]):
        print(seed, ascii(outcome(result)))
    deadline = time.monotonic() + 60
    while NOTES.read_text().count("\n") < sum(fails for _, fails in workflows) and time.monotonic() < deadline:
        time.sleep(0.05)
    print(*sorted(NOTES.read_text().splitlines()), sep="\n")
