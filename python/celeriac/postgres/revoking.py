"""Stores a revoke in PostgreSQL, so that it needs no running worker, and reaches tasks whose countdowns wait there."""

from __future__ import annotations

import json
import os
import time
from collections.abc import Mapping
from typing import Any

from kombu.utils.functional import maybe_list

from .revocation import pairs_of, text_of

#: The default of `CELERY_WORKER_REVOKE_EXPIRES`, in seconds.
LIFETIME = 10800
REVOKE = "CALL @schema@.revoke(@schema@.id_keys($1) || @schema@.stamp_keys($2), $3)"


def store(connection: Any, request: Mapping[str, Any], note: tuple[str, str], always: bool) -> None:
    """Stores the revoked ids or stamps. It leaves `note`, a ledger and a text, if workers read there or `always`."""
    ids, stamps = targets_of(request)
    stored = json.dumps(list(filter(None, stamps)), ensure_ascii=False)
    lifetime = float(os.environ.get("CELERY_WORKER_REVOKE_EXPIRES") or LIFETIME)

    def write() -> None:
        server = connection.default_channel.broker.server
        if ids or any(stamps):
            server.call(REVOKE, ids, stored, lifetime or float("inf"))
        millis = int(time.time() * 1000)
        server.call(f"CALL @schema@.leave_note($1, $2, $3, {always})", note[0], note[1].encode(), millis)

    # It waits for an absent server exactly as the broadcast does.
    connection.ensure(connection.Producer(connection.default_channel), write)()
    if None in stamps:
        raise ValueError("PostgreSQL stores only stamps that are integers or texts")


def targets_of(request: Mapping[str, Any]) -> tuple[list[str], list[tuple[str, str | int] | None]]:
    """The ids and the stamps. It reads the arguments as `celery/worker/control.py` does."""
    # A stored revoke applies to all workers, so one for certain workers has no targets.
    if request["destination"] or request["pattern"]:
        return [], []
    arguments = request["arguments"]
    if request["method"] != "revoke_by_stamped_headers":
        return [text_of(task_id) for task_id in maybe_list(arguments.get("task_id")) or ()], []
    headers = arguments.get("headers") or {}
    return [], pairs_of(dict(pair.split("=")[:2] for pair in headers) if isinstance(headers, list) else headers)
