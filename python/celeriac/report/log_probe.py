"""Logs sample records into a buffer. If the messenger (Rust) formats them alike, it writes its lines without Python."""

from __future__ import annotations

import gc
import io
import logging
import os
import sys
import time
from collections.abc import Iterator
from types import FrameType
from typing import Any

from .. import logs

#: The packages that may handle a record. Any other code may treat each line differently, or send it somewhere.
KNOWN = (
    "abc", "billiard", "celeriac", "celery", "collections", "eventlet", "genericpath", "gevent", "kombu", "logging",
    "multiprocessing", "os", "posixpath", "threading",
)  # fmt: skip
#: The samples are this many seconds apart, so that their times show daylight saving time.
SEASON = 91 * 86_400
LEVELS = (logging.DEBUG, logging.INFO, logging.WARNING, logging.ERROR, logging.CRITICAL)


class UnknownCode(BaseException):
    """Ends a probe before a function outside of `KNOWN` sees the record. Logging's handlers do not catch it."""


def samples(worker: Any) -> list[tuple[int, float, str, str]] | None:
    """The level, time, message and line of some records. `None` if only the app's own logging can handle them."""
    if logs.is_configured(worker) or sys.getprofile():  # the app has changed Celery's logging, or uses the profile hook
        return None
    # A collection would run the app's finalizers within the probe.
    restore = gc.enable if gc.isenabled() else gc.disable
    gc.disable()
    try:
        return list(written())
    except (UnknownCode, Exception):
        return None
    finally:
        restore()


def written() -> Iterator[tuple[int, float, str, str]]:
    for name in ("celery.worker.strategy", "celery.worker", "multiprocessing"):
        for index, level in enumerate(LEVELS):
            created = int(time.time()) + index * SEASON + 1 / 32  # a fraction that is exact as a float
            data = {"name": "größe", "id": "1"} if name.endswith("strategy") else {}  # it logs received tasks
            text = "Task größe[1] received"  # its letters show the stream's encoding
            yield level, created, text, line_of(logging.getLogger(name), level, text, data, created)


def line_of(logger: logging.Logger, level: int, text: str, data: Any, created: float) -> str:
    """What the logger would write for this record. A profile hook watches which code handles it."""
    handler: Any = (logging.getLogger() if logger.propagate else logger).handlers[0]
    with handler.lock:
        stream, output, was_raising = handler.stream, io.StringIO(), logging.raiseExceptions
        handler.stream, logging.raiseExceptions = output, False
        sys.setprofile(refuse_unknown_code)
        try:
            logger.handle(logs.record(logger, level, text, data, created, os.getpid()))
        finally:
            sys.setprofile(None)
            handler.stream, logging.raiseExceptions = stream, was_raising
    return output.getvalue().encode(stream.encoding, stream.errors).decode()


def refuse_unknown_code(frame: FrameType, event: str, _: Any) -> None:
    if event == "call" and str(frame.f_globals.get("__name__")).partition(".")[0] not in KNOWN:
        raise UnknownCode
