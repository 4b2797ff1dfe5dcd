"""Values that are hard to pass on. All processes generate the same ones."""

import os
import random
from dataclasses import dataclass
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from fractions import Fraction
from uuid import UUID

from kombu.utils.json import register_type


@dataclass
class Box:
    content: object


register_type(Box, "box", lambda box: box.content, Box)
# A marker need not be text, and apps give kombu's own types another form or another decoder.
register_type(Fraction, 7, str, Fraction)
register_type(UUID, "uuid", str, UUID)
register_type(Decimal, "decimal", str, lambda text: text)

COMMON = [
    *(None, True, 0, -1, 2**31, -(2**63), 1.0, -0.0, 0.1, 1e300, "", "é😀\0\n\\", "\ufffd", "file\udc80"),
    *({"__type__": "date"}, {"__celeriac_json__": "[1]"}, {"__repr__": "x"}),
]
TYPED = [
    *(b"text", b"\xff\0", Decimal("-1.50"), Decimal("0.007"), datetime(2026, 1, 2, 3, 4, 5)),
    datetime(2026, 1, 2, 3, 4, 5, 6, timezone(timedelta(hours=2))),
]
AMQP = [*COMMON, *TYPED, {"__type__": "box", "__value__": 1}]
#: kombu's transport for SQL writes its envelopes without kombu's types.
STANDARD_JSON = [*COMMON, float("nan"), float("-inf"), 2**64, -(10**400), dict.fromkeys("\ud800\ud801"), {1: 2}]
JSON = [*STANDARD_JSON, *TYPED, date(2026, 1, 2), time(1, 2, 3), UUID(int=7), Fraction(1, 3), Box(Box(b"\xfe"))]
PICKLE = [*JSON, {3}, 1j, timedelta(days=1), {(1, 2): range(3)}, {"__type__": "unknown", "__value__": 1}]


def generate(atoms):
    """Each atom alone, one very deep list, and random structures of them."""
    chance = random.Random(os.environ.get("CELERIAC_TEST_SEED", "1"))

    def structure(depth):
        if not depth:
            return chance.choice(atoms)
        items = [structure(chance.randrange(depth)) for _ in range(chance.randrange(4))]
        return chance.choice([items, tuple(items), dict(zip(["a", "ü", "__value__"], items))])

    deep = structure(1)
    for _ in range(140):
        deep = [deep]
    return {f"v{index}": value for index, value in enumerate([*atoms, deep, *(structure(4) for _ in range(20))])}


def shown(value):
    """With its types. The tables of AMQP have no order."""
    if isinstance(value, dict):
        return "{" + ", ".join(sorted(f"{key!a}: {shown(item)}" for key, item in value.items())) + "}"
    return "[" + ", ".join(map(shown, value)) + "]" if isinstance(value, list) else ascii(value)
