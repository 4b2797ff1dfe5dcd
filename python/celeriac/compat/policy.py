"""The rules that the messenger has resolved from the settings. `crates/worker/src/settings/policy.rs` explains each."""

from __future__ import annotations

from typing import Any, NamedTuple

from .own_settings import own_flag, own_setting


class Policy(NamedTuple):
    is_adaptive: bool = False
    recovers: bool = True
    returns_early: bool = True
    skips_repeats: bool = True
    shields_tasks: bool = True
    holds_results: bool = True
    has_fast_paths: bool = True
    follows_sentinel: bool = True


_newest = Policy()


def of(app: Any) -> Policy:
    """Tests may start several workers in one process. An app without one of its own follows the newest."""
    return getattr(app, "celeriac_policy", _newest)


def adopt(app: Any, rules: dict[str, bool]) -> None:
    global _newest
    app.celeriac_policy = _newest = Policy(*(rules[name] for name in Policy._fields))


def allows_fast_paths(app: Any) -> bool:
    """It reads the settings too, because outside of a worker no messenger has resolved the policy."""
    default = own_setting(app, "celeriac_delivery") != "celery"
    return of(app).has_fast_paths and own_flag(app, "celeriac_fast_paths", default)
