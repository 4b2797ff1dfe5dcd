"""The messenger's lines in the app's own logging: whether they go there, and as which records.

`disable_existing_loggers` silences the loggers that exist when the app configures its logging. So this package creates
each of Celery's loggers, or imports its module, at the same stage of the start as Celery does.
"""

import logging
import sys
from datetime import datetime
from logging.handlers import WatchedFileHandler

from celery import signals
from celery.app import trace
from celery.utils.log import ColorFormatter

#: The loggers of Celery's main process that the messenger's lines have (`crates/cli/src/python/messenger/log.rs`).
LOGGERS = (
    "celery.apps.worker", "celery.concurrency.asynpool", "celery.worker", "celery.worker.consumer.connection",
    "celery.worker.consumer.consumer", "celery.worker.consumer.gossip", "celery.worker.consumer.mingle",
    "celery.worker.control", "celery.worker.request", "celery.worker.strategy",
)  # fmt: skip
#: Those that hand their records on.
PARENTS = ("celery", "celery.apps", "celery.concurrency", "celery.worker.consumer")


def level():
    """The lowest level that any of these logs."""
    return min(logging.getLogger(name).getEffectiveLevel() for name in LOGGERS)


def is_configured(worker):
    """Whether records take another way than the one that Celery sets up. `log_probe.py` examines that way."""
    root = logging.getLogger()
    return (
        worker._custom_logging
        or signals.after_setup_logger.receivers
        or root.level != worker.loglevel
        or root.manager.disable
        or is_own(root)
        or is_own(logging.getLogger("multiprocessing"))  # Celery gives it a handler, too
        or any(has_own_way(logging.getLogger(name)) for name in LOGGERS + PARENTS)
        or not (worker.logfile or root.handlers[0].stream is sys.__stderr__)
    )


def is_own(logger):
    return logger.filters or len(logger.handlers) != 1 or not is_celerys(logger.handlers[0])


def is_celerys(handler):
    formatter = handler.formatter
    known = type(handler) in (logging.StreamHandler, WatchedFileHandler) and type(formatter) is ColorFormatter
    # `worker_log_datefmt` is Python's own way to write a time.
    return known and not formatter.datefmt and not handler.filters and not handler.level


def has_own_way(logger):
    handled = any(type(handler) is not logging.NullHandler for handler in logger.handlers)
    return handled or logger.level or logger.filters or logger.disabled or not logger.propagate


def record(logger, level, text, data, created, pid):
    """A record of the messenger's, with what Celery's own has: `data` is of a task that was received."""
    message, arguments, extra = text, (), None
    if data:
        eta = data.get("eta")
        context = dict.fromkeys(("id", "name", "args", "kwargs")) | data
        context["eta"] = eta and datetime.fromisoformat(eta)
        message, arguments, extra = trace.LOG_RECEIVED, (context,), {"data": context}
    path = logger.name.replace(".", "/") + ".py"  # Celery's loggers have the names of its modules
    record = logger.makeRecord(logger.name, level, path, 0, message, arguments, None, extra=extra)
    record.relativeCreated += (created - record.created) * 1000
    record.created, record.msecs = created, created % 1 * 1000
    record.processName, record.process = "MainProcess", pid
    return record
