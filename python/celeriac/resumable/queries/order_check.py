"""Notices a function whose Django queryset is filtered by the cursor, but ordered by something else.

With `filter(id__gt=after).order_by("name")[:2]`, the first page may be the ids 1 and 7. The next one begins after 7, so
the ids 2 to 6 are never seen. Such an order gets a warning, and an error once a skipped row is proven.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

from ..run import CheckpointError

#: Whether each lookup needs a descending order.
DESCENDS = {"gt": False, "gte": False, "lt": True, "lte": True}
ADVICE = "pass the queryset itself to each(), without a cursor or a slice"


class OrderCheck:
    def __init__(self, name: str, warn: Callable[[str], None]) -> None:
        self.name, self.warn = name, warn
        self.previous: Any = None  # the queryset of the last page, if its order could be examined

    def check(self, answer: Any, after: Any) -> None:
        """Takes each queryset that the function returns for the cursor `after`, before the loop gets its items."""
        if suspect := self.suspect(answer, after):
            self.refuse_loss(*suspect)

    async def async_check(self, answer: Any, after: Any) -> None:
        if suspect := self.suspect(answer, after):
            from asgiref.sync import sync_to_async

            await sync_to_async(self.refuse_loss)(*suspect)

    def suspect(self, answer: Any, after: Any) -> tuple[Any, Any] | None:
        """If the order does not fit the cursor, warns, and returns the arguments for `refuse_loss`. It runs no query.

        A *bound* is a `<`, `<=`, `>` or `>=` in the filter. The arguments are the last queryset and the cursor's bound.
        """
        query, previous, self.previous = answer.query, self.previous, None
        if not hasattr(query, "extra_order_by") or query.is_empty():  # not a query of Django, or `none()`
            return None
        # A model's default order does not count, because it is seldom that of the key.
        if not (query.order_by or query.extra_order_by):
            raise CheckpointError(f"{self.name!r}: the queryset needs order_by() for the key")
        if query.combinator or query.extra_order_by or query.distinct_fields:  # a union, raw SQL, or DISTINCT ON
            return None
        self.previous = answer
        bounds = [lookup for lookup in lookups(query.where, ("AND", "OR")) if lookup.lookup_name in DESCENDS]
        if previous is not None:  # a bound that both queries have is a fixed filter, and not the cursor
            earlier = list(lookups(previous.query.where, ("AND", "OR")))
            bounds = [lookup for lookup in bounds if lookup not in earlier]
        values = after if isinstance(after, (list, tuple)) else [after]  # a cursor may have several columns
        compared = [lookup for lookup in bounds if lookup.rhs in values]
        if not compared or leads_order(query, answer.db, bounds):
            return None
        lookup, field = compared[0], compared[0].lhs.target
        order = "-" * DESCENDS[lookup.lookup_name] + field.name
        self.warn(f"may miss or repeat rows of {self.name!r}, whose order does not begin with {order!r}; {ADVICE}")
        # The proof negates the cursor's condition, so that must be the only bound, on the own table, and in no `OR`.
        is_provable = len(bounds) == 1 and lookup.lhs.alias == query.base_table and lookup in lookups(query.where)
        return (previous, lookup) if is_provable and getattr(previous, "model", None) is query.model else None

    def refuse_loss(self, previous: Any, lookup: Any) -> None:
        """Raises if the previous query has a row that was not on its page, and that the new cursor has passed."""
        page, query = previous._result_cache, previous.query
        # Only a page that fills its slice (`high_mark`) leaves rows out. Groups have no keys. No query here may lock.
        if not page or len(page) != query.high_mark or query.group_by is not None or query.select_for_update:
            return
        field, after = lookup.lhs.target.attname, lookup.rhs
        rows = previous.prefetch_related(None)  # a copy, which then loses its slice
        rows.query.clear_limits()
        later = {f"{field}__{lookup.lookup_name}": after}
        # The rows that no later page can have, the last first. One more than a page suffices to find an unseen one.
        behind = list(rows.exclude(**later).reverse().values_list("pk", flat=True)[: len(page) + 1])
        # Instances tell which rows the page had. Plain values tell only how many, and with `distinct` not even that.
        # Instances serve only if the last one has the cursor's value, or has not loaded that field (`None`).
        if isinstance(page[-1], query.model) and vars(page[-1]).get(field) in (after, None):
            seen = {row.pk for row in page}
            behind = [key for key in behind if key not in seen]
        elif len(behind) <= len(page) or query.distinct:  # the page may have had all rows behind the cursor
            return
        if not behind:
            return
        # Even in a right order, a row that has just begun to match the filter is behind the cursor. So the order is
        # wrong only if it puts this row after one of its rivals, the rows at or beyond the cursor.
        from django.db.models import Q

        # `first()` is `None` without any rows. `exists()` confirms that the row has not vanished meanwhile.
        rivals = rows.filter(Q(**later) | Q(**{field: after}) | Q(pk=behind[0])).values_list("pk", flat=True)
        if rivals.first() not in (behind[0], None) and rivals.filter(pk=behind[0]).exists():
            loss = f"the queryset is not ordered by its cursor {field!r}, and skips the row {behind[0]!r}"
            raise CheckpointError(f"{self.name!r}: {loss}; {ADVICE}")


def lookups(node: Any, connectors: tuple[str, ...] = ("AND",)) -> Iterator[Any]:
    """The comparisons of a column in a filter, except those below a `NOT` or below other connectors than these."""
    if hasattr(node, "lookup_name") and hasattr(getattr(node, "lhs", None), "target"):
        yield node
    elif hasattr(node, "children") and not node.negated and node.connector in connectors:
        for child in node.children:
            yield from lookups(child, connectors)


def leads_order(query: Any, database: str, bounds: list[Any]) -> bool:
    """Whether the order begins with one of the bounds, apart from columns that the filter holds constant."""
    from .querysets import order_of

    constant = [lookup.lhs.target for lookup in lookups(query.where) if lookup.lookup_name == "exact"]
    for term in order_of(query.clone(), database):
        field = getattr(term.expression, "target", None)
        if field not in constant:
            return any(field == by.lhs.target and term.is_descending == DESCENDS[by.lookup_name] for by in bounds)
    return False
