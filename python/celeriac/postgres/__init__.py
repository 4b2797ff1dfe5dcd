"""PostgreSQL as a broker. Importing this package teaches kombu the schemes `postgresql` and `postgres`.

It imports neither kombu nor psycopg, so it may come before the patches of gevent or eventlet. The files in `sql` are
the contract with the Rust transport, `crates/postgres`.
"""

from __future__ import annotations

from typing import Any

from ..compat import imports

__all__: list[str] = []


def _register(module: Any) -> None:
    for scheme in ("postgresql", "postgres"):
        module.TRANSPORT_ALIASES[scheme] = f"{__name__}.transport:Transport"


imports.install({"kombu.transport": _register})
