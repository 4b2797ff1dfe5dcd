"""The process that translates between the messenger's JSON and the app's serializers, such as `auth` and `pickle`.

It handles remote control, events and gossip, checks the signatures of tasks, and reads arguments for limits' keys.
`crates/python/src/host/main_process/recode.rs` is its other end.
"""

from __future__ import annotations

import hashlib
import os
import pickle
import signal
from datetime import date, datetime, time
from decimal import Decimal
from typing import Any, NoReturn
from uuid import UUID

from celery.utils.saferepr import saferepr
from kombu import compression
from kombu.serialization import registry
from kombu.utils import json

from .. import process, wire
from ..messenger import carried
from ..messenger.bodies import Encoded, as_json, bounded, encoded, load
from ..report.controls import own_commands
from ..system import green

#: The seconds that a serializer may take for one message, during which all further messages wait.
LIMIT = 5.0
#: The same for large bodies. A task that takes longer fails, so even a busy machine must not reach this.
BULK_LIMIT = 120.0
#: A body above this size is large, and goes to a second process of this kind.
BULK = 1 << 20

#: The argument that tells the main process that the reply to a command comes through this process, too.
FOREIGN = "celeriac_foreign"

#: Marks an argument that Rust cannot read (`crates/limits/src/keys/text.rs`).
OBJECT = "__celeriac_object__"
SCALARS = (type(None), bool, int, float, str, bytes, date, datetime, time, Decimal, UUID)


class TooSlow(BaseException):
    """It is no `Exception`, because kombu would turn that into an error of decoding."""


def expire(*_: Any) -> NoReturn:
    raise TooSlow


def comparable(value: Any) -> Any:
    """An argument as JSON, for a limit's key. Any other object becomes its type and a hash, so no two are equal."""
    plain_form: list[Any] = []  # empty, or the value as JSON; a subclass gets it beside its hash
    if isinstance(value, (list, tuple)):
        plain_form.append([comparable(item) for item in value])
    elif isinstance(value, dict) and all(type(key) is str for key in value):
        plain_form.append({key: comparable(item) for key, item in value.items()})
    elif isinstance(value, SCALARS):
        plain_form.append(value)
    if plain_form and type(value) in (*SCALARS, list, tuple, dict):
        return plain_form[0]
    try:
        content = pickle.dumps(value, 4)  # 4 is the version of pickle's format
    except Exception:
        content = os.urandom(16)
    return {OBJECT: [type(value).__name__, hashlib.sha256(content).hexdigest(), *plain_form]}


class Serializer:
    """Serves a socket in a forked process. Each request names one of the methods after `__call__`."""

    def __init__(self, worker: Any, fd: int, parent: int) -> None:
        self.conf = worker.app.conf
        self.pool = worker.runner.name
        self.commands = own_commands()  # the remote control commands that are not Celery's
        self.fd = fd
        self.parent = parent

    def __call__(self) -> None:
        process.die_with(self.parent)
        green.leave_greenlets(self.pool)  # drops the main process's greenlets, which survive a fork
        signal.signal(signal.SIGALRM, expire)
        stream = wire.Stream(self.fd)
        while message := stream.receive():
            (kind, *arguments), _ = message
            is_bulk = kind == "decompress" or (kind in ("arguments", "convert") and len(arguments[0]) > BULK)
            limit = BULK_LIMIT if is_bulk else LIMIT
            try:
                signal.setitimer(signal.ITIMER_REAL, limit)
                answer = getattr(self, kind)(*arguments)
            except TooSlow:
                # A slow check passes. The pool decodes the task itself, and fails it if it is invalid.
                answer = None if kind == "check" else f"the serializer takes longer than {limit:g} s"
            except Exception as error:
                answer = repr(error)
            finally:
                signal.setitimer(signal.ITIMER_REAL, 0)
            stream.send(answer)

    def decode(self, *message: Any) -> Encoded:
        """Decodes a message to JSON. Values that only the app reads are *sealed*, or pickled, to keep their types."""
        body = load(self.conf, *message)
        if isinstance(body, dict) and isinstance(arguments := body.get("arguments") or {}, dict):
            if body.get("method") in self.commands:
                body["arguments"] = {**{name: carried.seal(value) for name, value in arguments.items()}, FOREIGN: True}
            # `NATIVE` lists the serializers that the messenger has itself.
            elif body.get("method") == "election" and self.conf.event_serializer not in carried.NATIVE:
                arguments["action"] = carried.seal(arguments.get("action"))
        return as_json(body)

    def encode(self, body: bytes, setting: str) -> Encoded:
        return encoded(carried.loads(body), self.conf[setting])

    def decompress(self, body: bytes, content_type: str, content_encoding: str, method: str) -> Encoded:
        return content_type, content_encoding, bounded(bytes(compression.decompress(body, method)))

    def arguments(self, *task: Any) -> Encoded:
        """A body of protocol 2 in JSON, without its callbacks. `task` is a body, its content type and its encoding."""
        args, kwargs, _ = load(self.conf, *task)
        return "application/json", "utf-8", bounded(json.dumps(comparable([args or [], kwargs or {}, None])).encode())

    def check(self, *task: Any) -> None:
        # kombu returns an empty body without asking the serializer.
        if not load(self.conf, *task):
            raise ValueError("the body is empty")

    def convert(self, body: bytes, content_type: str, content_encoding: str) -> tuple[Encoded, Encoded]:
        """The headers and the body of protocol 2 for a task of protocol 1 (`celery/worker/strategy.py`)."""
        headers = dict(load(self.conf, body, content_type, content_encoding))
        args, kwargs = headers.pop("args", None) or (), headers.pop("kwargs", None) or {}
        embed = {name: headers.pop(name, None) for name in ("callbacks", "errbacks", "chord", "chain")}
        headers.pop("utc", None)
        # The messenger copies headers often, so those of a large task are cut as in protocol 2.
        length = 1024 if len(body) > BULK else None
        headers.update(argsrepr=saferepr(args, length), kwargsrepr=saferepr(kwargs, length))
        headers["group"] = headers.pop("taskset", None) or headers.get("group")
        serializer = registry.type_to_name[content_type or "application/data"]
        return as_json(headers), encoded((args, kwargs, embed), serializer)
