"""Starts a scheduler's messenger, and builds its first message, which `crates/python/src/beat/start.rs` reads."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from celery.beat import logger

import celeriac

from ..client.link import Link
from ..compat.own_settings import own_flag, own_setting
from ..plain import plain
from ..report.connection import connection_facts


def messenger(first_message: dict[str, Any], hidden: Sequence[str] = ()) -> Link:
    return Link("beat-messenger", first_message, logger, hidden)


def facts(app: Any, mode: str) -> dict[str, Any]:
    try:
        connection: Any = connection_facts(app.connection_for_write, [])
    except Exception as error:  # Celery reports it when it sends. The text may contain a password.
        connection = f"the broker's URL is not usable ({type(error).__name__})"
    described: dict[str, Any] = plain({
        "celeriac": celeriac.__version__,
        "mode": mode,
        "main": str(app.main or "celery"),
        "task_default_queue": app.conf.task_default_queue,
        "connection": connection,
        "loglevel": logger.getEffectiveLevel(),
        "beat_cron_starting_deadline": app.conf.beat_cron_starting_deadline,
        "celeriac_beat_catch_up": own_flag(app, "celeriac_beat_catch_up", True),
        "celeriac_beat_name": own_setting(app, "celeriac_beat_name"),
        "celeriac_beat_separate": names(own_setting(app, "celeriac_beat_separate") or ()),
        "celeriac_control_url": own_setting(app, "celeriac_control_url"),
    })  # fmt: skip
    return described


def names(value: Any) -> list[str]:
    """Reads a list of names. An environment variable gives it as one text with commas."""
    return [name.strip() for name in value.split(",")] if isinstance(value, str) else list(map(str, value))
