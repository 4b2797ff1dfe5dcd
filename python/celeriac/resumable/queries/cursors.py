"""The values of a database's driver as data that every serializer keeps exactly."""

from __future__ import annotations

from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID

TICK = timedelta(microseconds=1)
#: By its stored name: a type, how it is written, and how it is read. A `datetime` is also a `date`, so it comes first.
KINDS: dict[str, tuple[Any, Callable[[Any], str], Callable[[str], Any]]] = {
    "int": (int, str, int),
    "float": (float, repr, float),
    "decimal": (Decimal, str, Decimal),
    "uuid": (UUID, str, UUID),
    "bytes": ((bytes, memoryview), lambda value: bytes(value).hex(), bytes.fromhex),
    "datetime": (datetime, datetime.isoformat, datetime.fromisoformat),
    "date": (date, date.isoformat, date.fromisoformat),
    "time": (time, time.isoformat, time.fromisoformat),
    "microseconds": (timedelta, lambda value: str(value // TICK), lambda text: int(text) * TICK),
}


def encode(value: Any) -> Any:
    """Raises `TypeError` for an unknown type."""
    if value is None or isinstance(value, str) or isinstance(value, int) and value.bit_length() < 64:
        return value
    for name, (kind, write, _) in KINDS.items():
        if isinstance(value, kind):
            return [name, write(value)]
    raise TypeError(f"unknown type: {type(value).__name__!r}")


def decode(data: Any) -> Any:
    return KINDS[data[0]][2](data[1]) if isinstance(data, list) else data
