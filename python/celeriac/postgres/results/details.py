"""The *details* of a state (`sql/results/writes.sql`): what the view `task` shows of a call, whatever the serializer."""

from __future__ import annotations

from typing import Any

from celery.app import amqp
from kombu.utils.encoding import safe_repr
from kombu.utils.json import JSONEncoder

#: The longest JSON of `args`, and of `kwargs`.
MAX_ARGUMENTS = 8192
MAX_ERROR = 1024
TEXTS = ("task", "parent_id", "root_id", "group", "argsrepr", "kwargsrepr")

to_json = JSONEncoder(allow_nan=False, separators=(",", ":")).encode


def details_of(app: Any, request: Any, error: BaseException | None) -> bytes:
    """They are empty if nothing is known."""
    fields: dict[str, Any] = {}
    arguments = ""
    if request is not None:
        fields = {name: value for name in TEXTS if type(value := getattr(request, name, None)) is str}
        if type(retries := getattr(request, "retries", None)) is int:
            fields["retries"] = retries
        if type(worker := getattr(request, "hostname", None)) is str:
            fields["worker"] = worker
        if (shown := fields.get("argsrepr")) and isinstance(args := getattr(request, "args", None), (list, tuple)):
            # JSON has made a list of the sender's tuple.
            arguments = member("args", tuple(args) if shown[0] == "(" else list(args), shown, app.amqp.argsrepr_maxsize)
        if (shown := fields.get("kwargsrepr")) and isinstance(kwargs := getattr(request, "kwargs", None), dict):
            arguments += member("kwargs", kwargs, shown, app.amqp.kwargsrepr_maxsize)
    if error is not None:
        fields["error"] = storable(safe_repr(error)[:MAX_ERROR])
    return f"{to_json(fields)[:-1]}{arguments}}}".encode() if fields else b""


def member(name: str, value: Any, shown: str, room: int) -> str:
    """`,"name":JSON`, or nothing if the sender has hidden a part of the value, or if it has no short JSON."""
    if not value:
        return f',"{name}":{"{}" if name == "kwargs" else "[]"}' if shown in ("()", "[]", "{}") else ""
    try:
        # `fast/reprs.py` replaces this function.
        if amqp.saferepr(value, room) != shown or ("..." in shown and not may_fit(value)):
            return ""
        text = to_json(value)
    except Exception:  # pickle carries any value
        return ""
    return f',"{name}":{text}' if len(text) <= MAX_ARGUMENTS else ""


def may_fit(value: Any) -> bool:
    """Looks at only so much of a value as can fit, since the whole JSON of a large one would take long."""
    room, rest = MAX_ARGUMENTS, [value]
    while rest:
        one = rest.pop()
        if isinstance(one, (str, bytes, list, tuple, dict)) and (room := room - len(one)) < 0:
            return False
        if isinstance(one, (list, tuple, dict)):
            rest.extend(one)
        if isinstance(one, dict):
            rest.extend(one.values())
    return True


def storable(text: str) -> str:
    """`jsonb` refuses a lone surrogate."""
    return text.encode(errors="backslashreplace").decode()
