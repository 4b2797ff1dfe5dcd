"""The rules that the messenger has resolved from the settings. `crates/worker/src/settings/policy.rs` explains each."""

from __future__ import annotations

from typing import Any, NamedTuple

from .own_settings import as_flag, own_setting


class Policy(NamedTuple):
    recovers: bool = True
    returns_early: bool = True
    skips_repeats: bool = True
    shields_tasks: bool = True
    holds_results: bool = True
    tasks_wait_for_store: bool = False
    has_fast_paths: bool = True
    defers_late_results: bool = False
    follows_sentinel: bool = True


#: Released versions follow these switches even if a bootstep or `worker_process_init` sets them.
#: Each has the rule of its cure, and then that of the cure's stronger form, if there is one.
LATE_SWITCHES = {
    "celeriac_fast_paths": ("has_fast_paths", "defers_late_results"),
    "celeriac_follow_sentinel": ("follows_sentinel",),
    "celeriac_hold_results": ("holds_results", "tasks_wait_for_store"),
    "celeriac_shield_tasks": ("shields_tasks",),
    "celeriac_skip_repeats": ("skips_repeats",),
}

_newest = Policy()


def of(app: Any) -> Policy:
    """Tests may start several workers in one process. An app without one of its own follows the newest."""
    return getattr(app, "celeriac_policy", _newest)


def adopt(app: Any, rules: dict[str, bool]) -> None:
    global _newest
    app.celeriac_policy = _newest = Policy(*(rules[name] for name in Policy._fields))
    app.celeriac_switches = {name: own_setting(app, name) for name in LATE_SWITCHES}


def follow_late_switches(app: Any) -> None:
    """The messenger does not learn of such a change, so it holds only for this process."""
    for name, rules in LATE_SWITCHES.items():
        if (value := own_setting(app, name)) not in (app.celeriac_switches[name], None):
            is_on = value == "default" or as_flag(name, value)
            is_strong = is_on and value != "default"
            app.celeriac_policy = of(app)._replace(**dict(zip(rules, (is_on, is_strong))))
