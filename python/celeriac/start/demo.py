"""Prints Celery's version, or fails if this interpreter cannot run the Python tasks of `celeriac demo`."""

from collections.abc import Callable
from functools import partial

import celery
import sqlalchemy  # noqa: F401 - the SQLite broker needs it


def prepare() -> Callable[[], None]:
    return partial(print, celery.__version__)
