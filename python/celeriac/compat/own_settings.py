"""Reads the settings that only celeriac has. Celery knows neither their variables nor their upper-case names."""

from __future__ import annotations

import os
from typing import Any

#: Those that the worker's messenger acts on.
OWN = (
    "celeriac_gossip",
    "celeriac_gossip_watchers",
    "celeriac_gossip_beat",
    "celeriac_max_deliveries",
    "celeriac_delivery",
    "celeriac_control_url",
    "celeriac_keep_failed",
    "celeriac_failed_max_count",
    "celeriac_failed_max_size",
    "celeriac_failed_max_age",
    "celeriac_keep_revokes",
    "celeriac_wait_for_unknown",
    "celeriac_handover_after",
    "celeriac_limits_url",
    "celeriac_rebalance_quorum",
    "celeriac_recovery",
    "celeriac_lost_after",
    "celeriac_recovery_backoff",
    "celeriac_early_return",
    "celeriac_renew_leases",
    "celeriac_skip_repeats",
    "celeriac_fetch_past_countdowns",
)
#: Those that it is told, because it lists the cures (`crates/worker/src/settings/cures.rs`).
REPORTED = (*OWN, "celeriac_hold_results", "celeriac_fast_paths", "celeriac_shield_tasks", "celeriac_follow_sentinel")
BEAT = ("celeriac_beat_catch_up", "celeriac_beat_name", "celeriac_beat_separate", "celeriac_beat_standalone")
ALL = (*REPORTED, *BEAT, "celeriac_awaited_by", "celeriac_django_connections", "celeriac_live_stacks")


def with_type(argument: str) -> str:
    """Celery refuses `name=value` for a setting that it does not know, unless the value names its type."""
    name, equals, value = argument.partition("=")
    is_own = name.lower().replace(".", "_") in ALL
    return f"{name}=(string){value}" if is_own and equals and not value.startswith("(") else argument


def own_setting(app: Any, name: str) -> Any:
    """The value, or `None`. The environment takes precedence; Django and old configurations have upper-case names."""
    variable = bare(os.environ.get(name.upper(), ""))
    values = (variable or None, getattr(app.conf, name, None), app.conf.get(name.upper()))
    return next((value for value in values if value is not None), None)


def bare(text: str) -> str:
    """Without the blanks, the CR and the quotes of an environment file, as in `crates/celeriac/src/environment.rs`."""
    text = text.strip()
    is_quoted = text.startswith(('"', "'")) and text.endswith(text[0]) and text.count(text[0]) == 2
    return text[1:-1] if is_quoted else text


def own_flag(app: Any, name: str, default: bool) -> bool:
    value = own_setting(app, name)
    return default if value is None else as_flag(name, value)


def as_flag(name: str, value: Any) -> bool:
    """A variable holds text, and `false` would be true for Python."""
    from celery.exceptions import ImproperlyConfigured
    from celery.utils.serialization import strtobool

    try:
        return bool(strtobool(bare(value) or False) if isinstance(value, str) else value)
    except TypeError:
        raise ImproperlyConfigured(f"{name} must be true or false, not {value!r}") from None


def has_cure(app: Any, switch: str) -> bool:
    """Whether the cure with this switch is on. The preset `celery` turns off those that the app leaves unset."""
    setting = own_setting(app, switch)
    return delivery(app) != "celery" if setting is None else as_flag(switch, setting)


def is_adaptive(app: Any) -> bool:
    return delivery(app) == "adaptive" or own_flag(app, "celeriac_rebalance_quorum", False)


def delivery(app: Any) -> str:
    mode = own_setting(app, "celeriac_delivery")
    return mode.strip().lower() if isinstance(mode, str) else "standard"
