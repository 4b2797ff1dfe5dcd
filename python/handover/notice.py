"""The line that tells a user that Celery runs, and what that changes."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from functools import cache

#: A Linux gets this wheel when pip finds none for its processor and its C library.
REASON = (
    "the pure Python wheel is installed, not a build for this Linux"
    if sys.platform == "linux"
    else "celeriac runs on Linux only"
)


def announce(successor: str, may_schedule: bool, options: Sequence[str] = ()) -> None:
    """Prints the line. `options` are those that Celery does not get."""
    variables = sorted(name for name in os.environ if name.startswith("CELERIAC_"))
    ignored = ", ".join([*options, *variables, "celeriac_* settings"])
    line = f"celeriac: handing over to {successor}, because {REASON}. Ignored: {ignored}."
    if may_schedule:
        line += " Run only one beat or worker -B: each of Celery's schedulers sends every periodic task."
    print_once(line)


@cache
def print_once(line: str) -> None:
    print(line, file=sys.stderr, flush=True)
