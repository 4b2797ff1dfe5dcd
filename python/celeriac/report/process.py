"""What the app may have changed in its process, after the messenger had started."""

from __future__ import annotations

import os
import resource
import sys
from contextlib import suppress
from typing import Any


def process_facts() -> dict[str, Any]:
    """`crates/cli/src/python/surroundings.rs` adopts them."""
    variables = {**os.environ, **constants()}
    facts: dict[str, Any] = {
        "variables": [os.fsencode(f"{name}={value}") for name, value in variables.items()],
        "files": resource.getrlimit(resource.RLIMIT_NOFILE)[0],
        "core": resource.getrlimit(resource.RLIMIT_CORE)[0],
    }
    with suppress(OSError):  # it is deleted
        facts["folder"] = os.getcwdb()
    return facts


def constants() -> dict[str, Any]:
    """Celery reads these variables when it imports their modules, and an app may assign other values later."""
    found = {}
    if state := sys.modules.get("celery.worker.state"):
        found["CELERY_WORKER_REVOKES_MAX"] = state.revoked.maxlen
        found["CELERY_WORKER_REVOKE_EXPIRES"] = state.revoked.expires
    if worker := sys.modules.get("celery.apps.worker"):
        found["REMAP_SIGTERM"] = getattr(worker, "REMAP_SIGTERM", os.environ.get("REMAP_SIGTERM")) or ""
    return found
