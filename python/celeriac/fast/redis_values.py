"""The key and the value of a task's state, as Celery's backend makes them (`celery/backends/base.py`)."""

from __future__ import annotations

from typing import Any

import celery
from celery.result import ResultBase
from celery.states import SUCCESS
from kombu.serialization import registry
from kombu.utils.encoding import bytes_to_str

from .. import versions

#: The methods of the backend that these functions bypass.
BYPASSED = (
    *("encode_result", "prepare_value", "_get_result_meta", "current_task_children", "encode", "_encode"),
    *("get_key_for_task", "_get_key_for"),
)
#: Whether Celery takes `date_done` from `app.now()`, as `of_success` does. Earlier versions use other clocks.
HAS_APPS_CLOCK = celery.VERSION[:2] >= (5, 5)


def key_of(backend: Any, task_id: Any) -> bytes:
    is_plain = type(task_id) is str and task_id
    key: bytes = backend.task_keyprefix + task_id.encode() if is_plain else backend.get_key_for_task(task_id)
    return key


def of_success(backend: Any, task_id: Any, result: Any, request: Any) -> bytes | None:
    """Gives the same value as `of_state` for a task's return value, but faster in the usual case."""
    app = backend.app
    if not HAS_APPS_CLOCK or type(task_id) is not str or isinstance(result, ResultBase) or app.conf["result_extended"]:
        return of_state(backend, task_id, backend.encode_result(result, SUCCESS), SUCCESS, None, request)
    children = [child.as_tuple() for child in request._children] if request._children else []
    meta = {"status": SUCCESS, "result": result, "traceback": None, "children": children}
    meta["date_done"] = app.now().isoformat()
    if request.group:
        meta["group_id"] = request.group
    if request.parent_id:
        meta["parent_id"] = request.parent_id
    meta["task_id"] = task_id
    return encode(backend, meta)


def of_state(backend: Any, task_id: Any, result: Any, state: str, traceback: Any, request: Any) -> bytes | None:
    """The encoded state, or `None` if encoding fails. Celery then decides, and raises unless a success is stored."""
    meta = backend._get_result_meta(result, state, traceback, request)
    meta["task_id"] = bytes_to_str(task_id)
    return encode(backend, meta)


def encode(backend: Any, meta: dict[str, Any]) -> bytes | None:
    try:
        is_compressed = versions.IS_5_7 and backend.compression
        text = backend.encode(meta) if is_compressed else registry._encoders[backend.serializer].encoder(meta)
        value = text.encode() if type(text) is str else text
    except Exception:
        return None
    return value if type(value) is bytes else None
