"""Finds settings that were meant for celeriac or Celery. Celery accepts any name, so they would pass silently."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from difflib import get_close_matches
from typing import Any

from celery.utils.text import match_case

from ..compat.own_settings import ALL
from .typos import typos

#: celeriac's command-line options that have an environment variable, but are no settings.
OPTIONS = ("celeriac_http", "celeriac_ignore_unsupported", "celeriac_liveness_file", "celeriac_liveness_timeout")
#: The least similarity for a suggestion: `CLOSE` for any name, `REMOTE` for one that is certainly meant for celeriac.
CLOSE, REMOTE = 0.8, 0.5


def misspelled(app: Any) -> Iterator[str]:
    """A warning for each such setting and variable."""
    prefix = app.conf.prefix or ""
    for key in sorted(key for key in app.conf if isinstance(key, str)):
        if warning := about_setting(key, prefix):
            yield warning
    # `typos` finds near misses of Celery's own settings.
    yield from (f"{key} has no effect; did you mean {meant}?" for key, meant in typos(app.conf))
    for key in sorted(os.environ):
        if (meant := nearest(key.lower(), (*ALL, *OPTIONS), CLOSE)) and meant.upper() != key:
            yield f"the variable {key} has no effect; did you mean {meant.upper()}?"


def about_setting(key: str, prefix: str) -> str | None:
    """The warning for a key of the configuration, if any. `prefix` is the app's namespace; else `CELERY_` is wrong."""
    name = key.lower().removeprefix(prefix.lower() or "celery_")
    has_prefix = name != key.lower()
    # An upper-case key without the prefix may be the project's own Django setting, such as `CELERIAC_ENABLED`.
    is_ours = name.startswith("celeriac_") and (has_prefix or key.islower())
    if is_ours and name in OPTIONS:
        return f"{key} has no effect; set the variable {name.upper()}"
    if not (meant := nearest(name, ALL, REMOTE if is_ours else CLOSE)):
        return f"{key} has no effect; celeriac has no such setting" if is_ours else None
    if prefix and has_prefix:
        meant = match_case(prefix + meant, prefix)
    elif key.isupper():
        meant = meant.upper()
    return None if meant == key else f"{key} has no effect; did you mean {meant}?"


def nearest(name: str, names: Iterable[str], similarity: float) -> str | None:
    """The most similar of `names`. The first word is compared on its own, since `celeriac_` makes all names similar."""
    first, _, rest = name.partition("_")
    if not get_close_matches(first, ["celeriac"], 1, CLOSE):
        return None
    found = get_close_matches(rest, [one.removeprefix("celeriac_") for one in names], 1, similarity)
    return f"celeriac_{found[0]}" if found else None
