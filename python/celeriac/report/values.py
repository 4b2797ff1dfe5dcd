"""Converts the values of settings, however an app spells them, to the few forms that the messenger reads.

A value that has no such form is left as it is. If the messenger needs it, it refuses to start and names the setting.
"""

from __future__ import annotations

import math
import os
from collections import UserString
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from datetime import timedelta
from numbers import Number
from typing import Any, Callable

from celery.utils.time import rate as per_second

from ..plain import DEPTH

#: A warning for each value that the worker does not take as it is written.
Notes = list[str]
#: Takes the name of a setting, its value and the notes; returns the value for the messenger.
Reader = Callable[[str, Any, Notes], Any]

#: A count above this is no limit.
LARGEST = 2**31 - 1
#: A time above this is no limit: ten years in seconds, which is the most that RabbitMQ takes.
LONGEST = 10 * 365 * 24 * 60 * 60


def number(value: Any) -> float | None:
    """The number that Python makes of a value, or `None` for empty text. An integer stays one."""
    if isinstance(value, timedelta):
        seconds = value.total_seconds()
        return int(seconds) if seconds.is_integer() else seconds
    if value is None or isinstance(value, str) and not value.strip():
        return None
    if isinstance(value, (int, str)):
        try:
            return int(value)
        except ValueError:
            pass
    return float(value)


@dataclass(frozen=True)
class Quantity:
    """Reads a count or a time, from zero to `most`."""

    most: int
    #: Whether fractions are rounded up.
    is_whole: bool
    #: The results for a number above `most`, and for a negative one.
    above: int | None = None
    below: int | None = None
    #: How the warning describes the effect of a negative number.
    negative: str = "no limit"

    def __call__(self, name: str, value: Any, notes: Notes) -> Any:
        try:
            read = number(value)
        except (TypeError, ValueError):
            return value
        if read is None:
            return None
        if read < 0:
            notes.append(f"{name}: {value!r} is treated as {self.negative}")
            return self.below
        if not read <= self.most:  # true of NaN too, which Celery's comparisons never reach
            return self.above
        return math.ceil(read) if self.is_whole else read


#: Readers of limits. They return `None` for no limit.
LIMIT = Quantity(LARGEST, is_whole=True)
TIME_LIMIT = Quantity(LONGEST, is_whole=False)
PRIORITY = Quantity(255, is_whole=True, above=255, negative="not set")


def timeout(name: str, value: Any, notes: Notes) -> Any:
    """Reads a timeout. Nothing could succeed within zero seconds, so that becomes `None`, which means the default."""
    read = Quantity(LONGEST, is_whole=False, above=LONGEST, negative="not set")(name, value, notes)
    if read == 0:
        notes.append(f"{name}: {value!r} is treated as not set")
        return None
    return read


def rate(name: str, value: Any, notes: Notes) -> Any:
    """A rate limit as Celery reads it (`celery/utils/time.py`)."""
    try:
        starts = float(per_second(value))
    except (KeyError, TypeError, ValueError, OverflowError):
        return value
    if starts < 0:
        notes.append(f"{name}: {value!r} is treated as no limit")
    if not 0 < starts <= LARGEST:
        return None
    if not isinstance(value, str):
        return starts
    count, slash, unit = value.partition("/")
    return f"{number(count)}{slash}{unit}"


def flag(name: str, value: Any, notes: Notes) -> bool | None:
    """Whether Python takes the value for true. Some settings give `None` a meaning of its own."""
    return None if value is None else bool(value)


def text(name: str, value: Any, notes: Notes) -> str | None:
    """A name or a path, which may be an object such as a `Path` or a lazy string."""
    if isinstance(value, (bytes, os.PathLike)):
        return os.fsdecode(value)
    if issubclass(type(value), str):
        return str.__str__(value)  # `str` gives the name of an enum's member
    return str(value) if value else None


def path(name: str, value: Any, notes: Notes) -> Any:
    """A path as text. Anything else stays, since a log file may be a stream."""
    return os.fsdecode(value) if isinstance(value, (bytes, os.PathLike)) else value


def simple(value: Any, depth: int = DEPTH) -> Any:
    """Options of any shape, with lists for collections such as `range`, text for paths, and seconds for times."""
    if not depth or isinstance(value, (str, bytes, bytearray, int, float)):
        return value
    if isinstance(value, (os.PathLike, UserString)):
        return str(value) if isinstance(value, UserString) else os.fsdecode(value)
    if isinstance(value, (timedelta, Number)) and not isinstance(value, complex):
        return number(value)
    if isinstance(value, Mapping):
        return {key: simple(item, depth - 1) for key, item in value.items()}
    if isinstance(value, Collection):
        return [simple(item, depth - 1) for item in value]
    return value


def normalised(values: Mapping[str, Any], readers: Mapping[str, Reader], notes: Notes, of: str = "") -> dict[str, Any]:
    """The values, each through its reader if it has one. In notes, `of` precedes their names."""
    return {
        name: readers[name](f"{of}{name}", value, notes) if name in readers else value for name, value in values.items()
    }
