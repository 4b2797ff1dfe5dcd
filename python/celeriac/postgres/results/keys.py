"""The ids of tasks and groups, as the store takes them."""

from __future__ import annotations

from typing import Any

from kombu.utils.encoding import bytes_to_str

from ..revocation import text_of


def key_of(name: Any) -> str:
    if not name:
        raise ValueError(f"The id of a task or a group must not be empty, unlike {name!r}")
    return text_of(bytes_to_str(name))
