"""Celery's file of last runs. It is read at the start and written now and then, so users can switch both ways.

It never stays open: other instances may have the same file.
"""

from __future__ import annotations

import dbm
import os
import shelve
from contextlib import suppress
from typing import Any

import celery
from celery.beat import PersistentScheduler, logger

from ..privacy.files import create_shelf
from .entries import micros


def read(filename: str | None) -> dict[Any, tuple[int, int]]:
    """The last run and the number of runs of each entry."""
    try:
        if not filename or dbm.whichdb(filename) is None:
            return {}
        with shelve.open(filename, "r") as store:
            entries = store.get("entries", {})
            return {name: (micros(entry.last_run_at), int(entry.total_run_count)) for name, entry in entries.items()}
    except Exception as error:
        logger.warning("beat: Cannot import the last runs from %r: %r", filename, error)
        return {}


def touch(filename: str) -> bool:
    """Renews the time of the file, and returns whether there is one."""
    for suffix in PersistentScheduler.known_suffixes:
        with suppress(OSError):
            os.utime(filename + suffix)
    return dbm.whichdb(filename) is not None


def write(filename: str, app: Any, entries: dict[Any, Any]) -> None:
    create_shelf(filename)
    try:
        with shelve.open(filename) as store:
            store["entries"] = entries
            store.update(__version__=celery.__version__, tz=app.conf.timezone, utc_enabled=app.conf.enable_utc)
    except Exception as error:  # the broker has the last runs
        logger.info("beat: Cannot write the last runs to %r: %r", filename, error)
    with suppress(AttributeError, ImportError, OSError):  # another C library, or no ctypes
        import ctypes

        ctypes.CDLL(None).malloc_trim(0)  # pickling a large schedule leaves megabytes behind
