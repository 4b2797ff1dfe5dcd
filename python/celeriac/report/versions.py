"""Checks that the installed packages support the features that this app uses (`compat/private_names.py`)."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from typing import Any

from .. import fast
from ..compat import installed, policy
from ..compat import private_names as features

#: The features that an app needs, by the module that it has imported for each.
IMPORTED = {
    "celeriac.aio": [features.AIO],
    "celeriac.coroutines.awaiting": [features.COROUTINES],
    "celeriac.postgres.results.backend": [features.POSTGRES_RESULTS],
    "celeriac.resumable.task": [features.RESUMABLE_TASKS, features.QUERYSET_LOOPS, features.SELECT_LOOPS],
}


def check_features(worker: Any) -> Iterator[str]:
    """Exits if a needed feature is unsupported. For optional features, it yields one warning for each reason."""
    for module, needed in IMPORTED.items():
        for feature in needed if module in sys.modules else ():
            installed.require(feature)
    off = [(feature, installed.lacks(feature)) for feature in optional_features(worker.app)]
    titles: dict[str, dict[str, None]] = {}
    for feature, reason in (*off, *([] if worker.runner.uses_celery_pool else fast.incompatible(worker.app))):
        if reason:
            titles.setdefault(reason, {})[feature.title] = None
    yield from (f"{reason}, so the worker runs without {', '.join(lost)}" for reason, lost in titles.items())


def optional_features(app: Any) -> Iterator[features.Feature]:
    yield from (features.LIVE_STACKS, features.TITLES)
    yield features.AIO  # a task may import it later
    rules = policy.of(app)
    if rules.skips_repeats or rules.recovers:
        yield features.CHORD_GUARD
    if rules.skips_repeats:
        yield features.REPEATED_STEPS
    if "celeriac.pools.green.backends" in sys.modules:
        yield features.SHARED_CONNECTIONS
    if "celeriac.guards.sentinel" in sys.modules:
        yield features.SENTINEL
