"""How a worker is started. `Site` needs no more of it, so the steps that act on a site are not here."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any


@dataclass(frozen=True)
class Launch:
    """The command line, settings and environment of a worker."""

    name: str
    options: Sequence[str] = ()
    settings: Mapping[str, Any] = field(default_factory=dict)
    environment: Mapping[str, str] = field(default_factory=dict)
    concurrency: int = 4
    #: How many of them there are.
    instances: int = 1
    #: Further options that only celeriac gets.
    own_options: Sequence[str] = ()
