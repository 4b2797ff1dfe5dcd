"""What a child says about a job that has ended, in the words of Celery's events."""

from time import monotonic_ns
from typing import Any

from billiard.einfo import ExceptionWithTraceback
from celery.exceptions import Ignore, Reject, Retry
from celery.utils.serialization import get_pickled_exception
from kombu.utils.encoding import safe_repr, safe_str

from . import versions, wire
from .messenger import sends

#: Longer texts are cut, so that every answer fits into a packet; what the tracer has stored is whole.
TEXT = 28 * 1024


class StoredAsRevoked(Ignore):
    """The task does not run, and the messenger reports it as revoked."""

    celeriac_stop = "revoked"


def answer(token, returned, value, since, rss, exit_state="exit"):
    """The answer for what the tracer returned, or for the exception that came out of it; the job began at `since`."""
    runtime, failed, end = None, True, ()
    if returned:
        failed, value, runtime, *end = value
    if runtime is None:  # the tracer measures successes alone
        runtime = (monotonic_ns() - since) / 1e9
    if not failed:
        return token, "ok", runtime, cut(value or ""), "", rss, *(end[0] if end else ())
    error = exception(value)
    if returned or isinstance(error, (Reject, Ignore, Retry)):  # a handler of the task's may raise these
        state, first, second = failure(value)
    else:
        state = exit_state if isinstance(error, (SystemExit, KeyboardInterrupt)) else "internal"
        first, second = safe_repr(error), safe_str(value.traceback)
    return token, state, runtime, cut(first), cut(second), rss


def doubt(since: int) -> tuple[bool, ...]:
    """The end of the answer for a job that has sent something: whether that may be lost."""
    return (sends.may_be_lost(since),) if sends.last > since else ()


def sent(answer: tuple[Any, ...], value: bytes) -> tuple[Any, ...]:
    """The same answer for a job whose result is not confirmed yet (`fast/deferred.py`). Its value outlasts this process."""
    return (*answer[:4], "sent", answer[5], value, *answer[6:]) if answer[1] == "ok" else answer


def stored(token: int) -> tuple[Any, ...]:
    """The second answer for such a job, unless that fails after all."""
    return token, "ok", 0.0, "", "stored", 0


def failure(info):
    """How the job ended that did not succeed: state and two texts."""
    error = exception(info)
    if isinstance(error, Reject):
        if versions.IS_5_7 and not error.requeue:
            return "refused", safe_str(error.reason), safe_str(info.traceback)
        return "reject", "" if error.reason is None else safe_str(error.reason), "requeue" if error.requeue else ""
    if isinstance(error, Ignore):
        return "ignore", getattr(error, "celeriac_stop", ""), ""
    if isinstance(error, Retry):
        return "retry", safe_repr(error.exc), safe_str(info.traceback)
    return "failure", safe_repr(get_pickled_exception(error)), safe_str(info.traceback)


def exception(info):
    error = info.exception
    return error.exc if isinstance(error, ExceptionWithTraceback) else error


def cut(text):
    """`text` without what marshal or UTF-8 would not take, and without its middle if it is too long."""
    if len(text) * 4 <= TEXT and text.isascii():
        return text
    data = text.encode("utf-8", "backslashreplace")
    if len(data) > TEXT:
        half = TEXT // 2 - 8
        data = data[:half] + b"\n...\n" + data[-half:]
    return data.decode("utf-8", "ignore")


def packets(answers):
    """The packets that carry `answers`: one, unless they are long."""
    data = wire.dumps(("done", tuple(answers)))
    if len(data) <= wire.PACKET or len(answers) == 1:
        return [data]
    middle = len(answers) // 2
    return packets(answers[:middle]) + packets(answers[middle:])
