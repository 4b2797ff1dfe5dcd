"""A fast path that writes the tracer's INFO lines without a `LogRecord`, while logging is as Celery sets it up."""

from __future__ import annotations

import logging
import os
import re
import time
from logging.handlers import WatchedFileHandler
from typing import Any, cast

from celery.app import trace
from celery.utils.log import ColorFormatter

from ..compat.patch import Unavailable, require_stock
from ..logs import is_celerys
from . import sentry
from .path import FastPath

#: The fields of a record that a format may have. Apart from the first two, they are the same for all lines.
FIELDS = frozenset(("asctime", "message", "levelname", "levelno", "name", "process", "processName"))
OWN_LOGGING = "the app configures logging"
RECORDED = "Sentry records log lines"


def install(app: Any, path: FastPath) -> None:
    """`path` goes off if the app replaces a function that it `bypasses`. It `is_watched` if Sentry has wrapped one."""
    require_stock(trace, "build_tracer", "fast_trace_task", "info")
    path.bypasses(logging, "_logRecordFactory")
    path.bypasses(trace, "logger")
    path.bypasses(type(trace.logger), "info", "_log", "makeRecord", "handle", "callHandlers")
    line = Line(trace.logger)
    path.bypasses(logging.LogRecord, "__init__", "getMessage")
    path.bypasses(logging.Filterer, "filter")
    path.bypasses(type(line.handler), "handle", "format", "flush")
    for handler in (logging.StreamHandler, logging.FileHandler, WatchedFileHandler):
        path.bypasses(handler, "emit")
    path.bypasses(logging.Formatter, "format")
    path.bypasses(ColorFormatter, "format", "formatMessage", "formatTime")
    if path.is_watched and sentry.is_sending():
        raise Unavailable(RECORDED)
    original = trace.info

    def info(fmt: str, context: dict[str, Any]) -> None:
        if not line.logger.isEnabledFor(logging.INFO):
            return
        if not line.is_the_only_effect():
            path.switch_off(OWN_LOGGING)
        elif path.is_watched and sentry.is_sending():
            path.switch_off(RECORDED)
        if path.runs():
            line.write(fmt, context)
        else:
            original(fmt, context)

    trace.info = info


class Line:
    """Writes what the handler of the root logger would."""

    def __init__(self, logger: logging.Logger) -> None:
        self.logger, self.root = logger, logging.getLogger()
        if not self.root.handlers or not is_celerys(self.root.handlers[0]):
            raise Unavailable(OWN_LOGGING)
        self.handler: Any = self.root.handlers[0]
        self.formatter = cast(Any, self.handler.formatter)
        self.is_file = type(self.handler) is WatchedFileHandler
        if logging.getLogRecordFactory() is not logging.LogRecord or not self.is_the_only_effect():
            raise Unavailable(OWN_LOGGING)
        for one in (logger, self.handler, self.formatter):
            require_stock(one)
        # Another class of logger, or a colour for INFO, would change the line.
        if type(logger) is not logging.Logger or logging.getLevelName(logging.INFO) in self.formatter.colors:
            raise Unavailable(OWN_LOGGING)
        self.format = self.formatter._style._fmt
        if others := set(re.findall(r"%\((\w+)\)", self.format)) - FIELDS:
            raise Unavailable(f"worker_log_format has the field {min(others)}")
        #: The key (second, process id), that second as text, and the fields that all lines of that process share.
        self.cached: tuple[Any, str, dict[str, Any]] = None, "", {}

    def is_the_only_effect(self) -> bool:
        """Whether a record would reach this handler and nothing else. Apps change that at any time."""
        logger: Any = self.logger
        handler, root = self.handler, self.root
        if logger.filters or handler.filters or handler.level or handler.formatter is not self.formatter:
            return False
        while logger is not root:
            if not logger.propagate:
                return False
            for other in logger.handlers:
                if type(other) is not logging.NullHandler:
                    return False
            logger = logger.parent
        return bool(root.handlers == [handler]) and handler.stream is not None

    def write(self, template: str, context: dict[str, Any]) -> None:
        handler, now = self.handler, time.time()
        key, second, fields = self.cached
        if key != (int(now), os.getpid()):
            key, second, fields = self.cached = self.constants(int(now))
        try:
            asctime = self.formatter.default_msec_format % (second, now % 1 * 1000)
            text = self.format % {**fields, "asctime": asctime, "message": template % context}
            with handler.lock:
                if self.is_file:
                    handler.reopenIfNeeded()
                handler.stream.write(text + handler.terminator)
                handler.stream.flush()
        except Exception:  # as `StreamHandler.emit`: a soft time limit must not fail a task that has succeeded
            handler.handleError(logging.LogRecord(self.logger.name, logging.INFO, "", 0, template, (context,), None))

    def constants(self, second: int) -> tuple[Any, str, dict[str, Any]]:
        """Builds the value of `cached` for this second and this process."""
        record = vars(logging.LogRecord(self.logger.name, logging.INFO, "", 0, "", (), None))
        text = time.strftime(self.formatter.default_time_format, self.formatter.converter(second))
        return (second, os.getpid()), text, {name: record.get(name) for name in FIELDS}
