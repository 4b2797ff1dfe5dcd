"""Keeps the checkpoints of a call as one result, so that a store cannot lose only some of them."""

from __future__ import annotations

from typing import Any

from celery import states
from celery.app.task import Context
from celery.exceptions import SoftTimeLimitExceeded
from kombu.exceptions import ContentDisallowed, DecodeError

from .run import VERSION, Record

SUFFIX, STATE = ".checkpoint", "CHECKPOINT"
FIELDS = {"call": str, "key": str, "handovers": int, "message": list, "steps": dict, "cursors": dict, "loops": dict}


def obstacle(backend: Any) -> str | None:
    """Why a backend cannot keep checkpoints."""
    classes = {cls.__name__ for cls in type(backend).__mro__}
    if "DisabledBackend" in classes:
        return "no result_backend is set"
    if "RPCBackend" in classes:
        return "workers cannot read rpc://"
    # The broker of a test ends with its process too.
    if getattr(backend, "backend", None) == "memory" and not str(backend.app.conf.broker_url).startswith("memory"):
        return "cache+memory:// ends with its process"
    try:
        backend.decode(backend.encode({}))
    except ContentDisallowed:
        return "result_accept_content lacks the result_serializer"
    return None


class Store:
    def __init__(self, backend: Any) -> None:
        self.backend = backend

    def read(self, task_id: str) -> tuple[Record | None, bool]:
        """The record unless it is missing or unreadable, and whether its task has failed."""
        try:
            meta = self.backend.get_task_meta(task_id + SUFFIX, cache=False)
        except (ContentDisallowed, DecodeError, KeyError, TypeError) as error:
            if isinstance(error.__context__, SoftTimeLimitExceeded):
                raise error.__context__ from None
            self.remove(task_id)  # Celery reads before it writes
            return None, False
        record = meta.get("result")
        is_known = isinstance(record, dict) and record.get("version") == VERSION
        is_whole = is_known and all(isinstance(record.get(name), kind) for name, kind in FIELDS.items())
        return record if is_whole else None, meta["status"] == states.SUCCESS

    def write(self, task_id: str, record: Record, is_final: bool) -> None:
        """Some stores let only final states expire, and the other final states must hold an exception."""
        # Without a request, Celery adds all tasks that the current one has sent.
        self.backend.store_result(task_id + SUFFIX, record, states.SUCCESS if is_final else STATE, request=Context())

    def remove(self, task_id: str) -> None:
        self.backend.forget(task_id + SUFFIX)
