"""Extends a purge to the tasks of those queues that wait in the limit store."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import Any

from celery.utils.log import get_logger

from .link import Link
from .monitor import facts


def purge_limited(app: Any, queues: Iterable[str]) -> bool:
    """Returns whether that has succeeded. The messenger prints the number of tasks, or its error."""
    words = ["limits", "purge", *(f"--queue={queue}" for queue in queues)]
    link = Link("monitor-messenger", facts(app, words, None), get_logger("celeriac.monitor"))
    with suppress(SystemExit):
        while link.is_open:
            link.serve(1)
    return link.heard.get("exit") == 0
