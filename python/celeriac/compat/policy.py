"""The rules that a worker follows. `docs/reference/guarantees.md` explains each."""

from __future__ import annotations

from typing import Any, NamedTuple

from .own_settings import has_cure, is_adaptive, own_setting


class Policy(NamedTuple):
    recovers: bool
    returns_early: bool
    skips_repeats: bool
    shields_tasks: bool
    holds_results: bool
    tasks_wait_for_store: bool
    has_fast_paths: bool
    defers_late_results: bool
    follows_sentinel: bool


def of(app: Any) -> Policy:
    return Policy(
        recovers=has_cure(app, "celeriac_recovery"),
        returns_early=has_cure(app, "celeriac_early_return"),
        skips_repeats=has_cure(app, "celeriac_skip_repeats"),
        shields_tasks=has_cure(app, "celeriac_shield_tasks"),
        holds_results=has_cure(app, "celeriac_hold_results"),
        tasks_wait_for_store=own_setting(app, "celeriac_hold_results") is not None,
        has_fast_paths=has_cure(app, "celeriac_fast_paths"),
        defers_late_results=is_adaptive(app) or own_setting(app, "celeriac_fast_paths") is not None,
        follows_sentinel=has_cure(app, "celeriac_follow_sentinel"),
    )
