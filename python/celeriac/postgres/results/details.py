"""The *details* of a state (`sql/results/writes.sql`): what the view `task` shows of a call."""

from __future__ import annotations

import json
import re
from typing import Any

from celery.app import amqp
from kombu.utils.encoding import safe_repr
from kombu.utils.json import JSONEncoder

from ..revocation import text_of

#: The longest JSON of `args`, and of `kwargs`.
MAX_ARGUMENTS = 8192
MAX_ERROR = 1024
TEXTS = ("task", "parent_id", "root_id", "group", "argsrepr", "kwargsrepr")

to_json = JSONEncoder(allow_nan=False, separators=(",", ":")).encode


class Details:
    def __init__(self, app: Any) -> None:
        self.app = app
        self.levels = app.conf.get("task_repr_maxlevels", 3)  # since Celery 5.6

    def of(self, request: Any, error: BaseException | None) -> bytes:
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
                args = tuple(args) if shown[0] == "(" else list(args)  # JSON has made a list of the sender's tuple
                arguments = self.member("args", args, shown, self.app.amqp.argsrepr_maxsize)
            if (shown := fields.get("kwargsrepr")) and isinstance(kwargs := getattr(request, "kwargs", None), dict):
                arguments += self.member("kwargs", kwargs, shown, self.app.amqp.kwargsrepr_maxsize)
        if error is not None:
            fields["error"] = text_of(safe_repr(error)[:MAX_ERROR])
        if not fields:
            return b""
        text = f"{to_json(fields)[:-1]}{arguments}}}"
        if "\\ud" in text and (lone := [name for name, value in json.loads(text).items() if has_lone_surrogate(value)]):
            text = to_json({name: value for name, value in json.loads(text).items() if name not in lone})
        return text.encode()

    def member(self, name: str, value: Any, shown: str, room: int) -> str:
        """`,"name":JSON`, or nothing if the sender has hidden a part of the value, or if it has no short JSON."""
        if not value:
            return f',"{name}":{"{}" if name == "kwargs" else "[]"}' if shown in ("()", "[]", "{}") else ""
        try:
            if len(shown) >= room - len("...") and not may_fit(value):  # it is cut, so the value may be large
                return ""
            if amqp.saferepr(value, room, self.levels) != shown:  # `fast/reprs.py` replaces this function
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


def has_lone_surrogate(value: Any) -> bool:
    """`jsonb` refuses it, and the view would then show none of the details."""
    return re.search("[\ud800-\udfff]", json.dumps(value, ensure_ascii=False)) is not None
