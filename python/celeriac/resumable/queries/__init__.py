"""Loops over the queries of Django and SQLAlchemy.

| module | job |
|---|---|
| `pager` | which rows come after a cursor |
| `cursors` | a database's values as plain data |
| `querysets`, `selects` | the order and the rows of a query of Django, and of SQLAlchemy |
| `order_check` | whether a function's queryset is ordered by its cursor |
"""

from __future__ import annotations

from typing import Any

from ...compat.imports import is_a
from ..run import CheckpointError, current
from .order_check import OrderCheck
from .pager import Pager

__all__ = ["OrderCheck", "Pager", "pager_for"]


def pager_for(name: str, source: Any, session: Any) -> Pager | None:
    """Returns `None` if the source is no query."""
    if is_a(source, "django.db.models.manager.BaseManager", "django.db.models.QuerySet"):
        from .querysets import QuerysetPager

        if session is not None:
            raise CheckpointError(f"{name!r}: session= is for SQLAlchemy; a queryset has using()")
        return QuerysetPager(name, current().warn, source.all())
    if is_a(source, "sqlalchemy.sql.expression.ClauseElement", "sqlalchemy.orm.Query"):
        from .selects import SelectPager

        return SelectPager(name, current().warn, source, session)
    if is_a(source, "django.db.models.query.RawQuerySet"):
        raise CheckpointError(f"{name!r}: raw() cannot be paged; pass a function that returns the rows after a key")
    return None
