"""The keys by which tasks are revoked. `crates/broker/src/revocation.rs` writes the same."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

#: The header that the broker adds when it delivers a revoked task.
REVOKED_HEADER = "celeriac_revoked"
#: The most bytes of a key, which an index has to hold.
MAX_KEY = 1000


def id_key(task_id: Any) -> str | None:
    """The key of a task's id, unless no row can hold it."""
    text = str(task_id)
    try:
        return text if len(text.encode()) <= MAX_KEY and "\0" not in text else None
    except UnicodeEncodeError:
        return None


def stamp_keys(stamps: Mapping[Any, Any]) -> list[str | None]:
    """The key of each stamp, also in lists. Only texts and integers have one."""
    return [
        stamp_key(header, stamp)
        for header, value in stamps.items()
        for stamp in (value if isinstance(value, (list, tuple)) else [value])
    ]


def stamp_key(header: Any, stamp: Any) -> str | None:
    # JSON has the value of a member of an enumeration, and a format would have its name.
    if isinstance(stamp, str):
        return id_key(f"{header}\n" + stamp)
    if isinstance(stamp, int) and not isinstance(stamp, bool) and -(2**63) <= stamp < 2**63:
        return id_key(f"{header}\n\n{int(stamp)}")
    return None
