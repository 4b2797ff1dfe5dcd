"""Pickles a *write*, a message or a call of the result backend that has failed for now (`guards/ending.py`).

The messenger holds it until `main/writer.py` has repeated it.
"""

from __future__ import annotations

import io
import pickle
from _socket import AF_UNIX, SOCK_STREAM, socket
from contextlib import closing
from typing import Any, NamedTuple

from celery import Celery, states
from celery._state import _task_stack
from celery.app.task import Context
from celery.backends.base import Backend
from celery.utils.log import get_logger
from celery.utils.serialization import get_pickleable_exception
from kombu import serialization

from .. import wire

#: The kinds of writes (`crates/python/src/host/batch.rs`). `UNSENT` is a message that a shutdown gives up, `FAILURE` is
#: the state of a failed or revoked task, and `DEFERRED` is the result of a child that has died. A probe only tests
#: whether the broker takes messages again, and no task starts until a blocking one succeeds. `PAUSE` only delays the
#: next write for a moment.
MESSAGE, UNSENT, STATE, FAILURE, DEFERRED = "message", "unsent", "state", "failure", "deferred"
PROBE, BLOCKING_PROBE, PAUSE = "probe", "blocking probe", "pause"


class Write(NamedTuple):
    kind: str
    data: bytes = b""

    def load(self, app: Any) -> Any:
        return Unpickler(self.data, app).load()


def message(arguments: tuple[Any, ...]) -> Write:
    """A write for a message, from the arguments of kombu's `Producer._publish`, which has the final body."""
    return Write(MESSAGE, dumps(arguments))


def store_call(backend: Any, name: str, method: str, arguments: dict[str, Any]) -> Write:
    """A write for a call of the result backend. `name` is the task's, and `main/writer.py` unpacks the tuple."""
    task = _task_stack.top
    if "result" in arguments:
        arguments = {**arguments, "result": portable(arguments["result"], backend.serializer)}
    kind = FAILURE if arguments.get("state") in states.PROPAGATE_STATES else STATE
    request = arguments.get("request") if task is None else task.request
    # The second item says whether the task has a backend of its own.
    return Write(kind, dumps((name, backend is not backend.app.backend, request, method, arguments)))


def hand_over(app: Any, name: str, task_id: Any, writes: list[Write]) -> None:
    """Gives writes to the messenger and waits for its receipt, so that it has them before their task's outcome."""
    try:
        with closing(wire.Stream(socket(AF_UNIX, SOCK_STREAM).detach())) as stream:
            stream.socket.connect(f"\0{app.celeriac_writes}")  # the messenger's abstract Unix socket
            stream.send((name, str(task_id), [tuple(write) for write in writes]))
            if stream.receive() is None:
                raise ConnectionResetError
    except OSError as error:
        get_logger("celery.worker").error("The worker has ended without the writes of %s[%s]: %r", name, task_id, error)


def portable(result: Any, serializer: str) -> Any:
    """Makes a result fit for `pickle`, if need be by the app's serializer, which may take a lambda's `defaultdict`."""
    if isinstance(result, BaseException):
        return get_pickleable_exception(result)
    if can_pickle(result):
        return result
    content_type, encoding, data = serialization.dumps(result, serializer)
    return serialization.loads(data, content_type, encoding, force=True)


def dumps(value: Any) -> bytes:
    Pickler(file := io.BytesIO()).dump(value)
    return file.getvalue()


def can_pickle(value: Any) -> bool:
    try:
        dumps(value)
    except Exception:
        return False
    return True


class Pickler(pickle.Pickler):
    def persistent_id(self, value: Any) -> str | None:
        return "app" if isinstance(value, Celery) else "backend" if isinstance(value, Backend) else None

    def reducer_override(self, value: Any) -> Any:
        """Pickles a request without the attributes that cannot be pickled. Libraries attach anything to it."""
        if not isinstance(value, Context):
            return NotImplemented
        return Context, (), {name: field for name, field in vars(value).items() if can_pickle(field)}


class Unpickler(pickle.Unpickler):
    def __init__(self, data: bytes, app: Any) -> None:
        super().__init__(io.BytesIO(data))
        self.app = app

    def persistent_load(self, name: Any) -> Any:
        return self.app if name == "app" else self.app.backend
