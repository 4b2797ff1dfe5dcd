"""Answers the monitor's questions about the app (`crates/cli/src/monitor/python_app.rs`). Values are kombu's JSON."""

from __future__ import annotations

import json as standard_json
import sys
from collections.abc import Callable
from functools import partial
from typing import Any

from celery.result import AsyncResult
from celery.utils.saferepr import saferepr
from kombu import Queue
from kombu.utils import json

from ..messenger.bodies import as_json, encoded, load
from .link import Link

#: The most characters of a repr, as in events.
MAX_REPR = 1024
#: Serializers whose arguments lose nothing in a result that is JSON.
PLAIN_SERIALIZERS = ("json", "auth")


class Answers:
    def __init__(self, app: Any) -> None:
        self.app = app

    def attach(self, link: Link) -> None:
        """Registers the methods; `slow` ones run in threads. A single value goes in a list, since text is an error."""
        link.answers.update(decode=self.decode, encode=self.encode, is_resumable=self.is_resumable)
        slow: tuple[Callable[..., Any], ...] = (self.result, self.send, self.resend, self.abort)
        link.slow_answers.update({answer.__name__: partial(with_fresh_database, answer) for answer in slow})

    def decode(self, message: list[Any]) -> Any:
        return as_json(load(self.app.conf, *message))  # `message` is the body, its content type and its encoding

    def encode(self, body: bytes) -> Any:
        return encoded(json.loads(body), self.app.conf.task_serializer)

    def is_resumable(self, name: str) -> list[bool]:
        return [hasattr(self.app.tasks.get(name), "celeriac_resumable")]

    def result(self, task_id: str) -> Any:
        meta = self.app.backend.get_task_meta(task_id, cache=False)
        value, traceback, call = meta.get("result"), meta.get("traceback"), self.stored_call(meta)
        # A resumable task's checkpoint is stored as a result. Only its position is shown: its values need not be JSON.
        if task_id.endswith(".checkpoint") and isinstance(value, dict) and "handovers" in value:
            value = {name: value.get(name) for name in ("step", "cursor", "handovers")}
        shown = (repr(value) if isinstance(value, BaseException) else saferepr(value, MAX_REPR))[: 4 * MAX_REPR]
        try:
            standard_json.dumps(value, allow_nan=False)
        except (TypeError, ValueError):
            value = repr(value)
        return as_json({
            "state": str(meta["status"]),
            "value": value,
            "repr": shown,
            "traceback": None if traceback is None else str(traceback),
            "arguments": call and [saferepr(part, MAX_REPR) for part in call[1:]],
            "routing_key": meta["queue"] if isinstance(meta.get("queue"), str) else None,
        })  # fmt: skip

    def send(self, call: bytes) -> Any:
        name, args, kwargs, options = json.loads(call)
        return [self.apply_async(name, args, kwargs, options).id]

    def resend(self, ids: list[str]) -> None:
        """Sends a task again under a new id, with the arguments from its stored result, directly to this queue."""
        task_id, new_id, root_id, queue, *reprs = ids
        call = self.stored_call(self.app.backend.get_task_meta(task_id, cache=False))
        if call is None:
            raise LookupError("its result has no arguments")
        options = {"task_id": new_id, "parent_id": task_id, "root_id": root_id}
        if reprs:
            options["argsrepr"], options["kwargsrepr"] = reprs
        # The queue's own exchange may route to other queues too.
        route = {"queue": Queue(queue, no_declare=True), "exchange": "", "routing_key": queue}
        self.apply_async(*call, {**options, **route, "headers": {"celeriac_retry_of": task_id}})

    def abort(self, task_id: str) -> None:
        # Celery's `AbortableTask` looks for this state.
        self.app.backend.store_result(task_id, result=None, state="ABORTED", traceback=None)

    def stored_call(self, meta: dict[str, Any]) -> tuple[str, Any, Any] | None:
        """The name and the arguments in a result, if they are exact. django-celery-results stores their repr."""
        name, args, kwargs = meta.get("name"), meta.get("args"), meta.get("kwargs")
        if not (isinstance(name, str) and isinstance(args, (list, tuple)) and isinstance(kwargs, dict)):
            return None
        serializer = getattr(self.app.tasks.get(name), "serializer", None) or self.app.conf.task_serializer
        stored_by = self.app.conf.result_serializer
        is_exact = stored_by in (serializer, "pickle") or {serializer, stored_by} <= set(PLAIN_SERIALIZERS)
        return (name, args, kwargs) if is_exact else None

    def apply_async(self, name: str, args: Any, kwargs: Any, options: dict[str, Any]) -> AsyncResult:
        task = self.app.tasks.get(name)
        send = partial(self.app.send_task, name) if task is None else task.apply_async
        result = send(args, kwargs, **options)
        # Celery has subscribed to the result, but the monitor reads results only from the store.
        self.app.backend.remove_pending_result(result)
        return result


def with_fresh_database(answer: Callable[[Any], Any], argument: Any) -> Any:
    """Answers after closing Django's stale connections, which Django itself does only between HTTP requests."""
    if database := sys.modules.get("django.db"):
        database.close_old_connections()
    return answer(argument)
