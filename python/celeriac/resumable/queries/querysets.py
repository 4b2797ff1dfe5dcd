"""The `Pager` for a Django queryset: finds its order and its unique columns, and reads the rows after a cursor.

A *term* is one expression of the order, and its *place* is its index there. A row's *key* has its values for the terms.
They are selected as further columns, `celeriac_key_N`, and removed from each row before the task sees it.
The abstract methods of `Pager` describe `read`, `compare`, `any_of` and `compile`.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from operator import attrgetter, itemgetter
from typing import Any

from asgiref.sync import sync_to_async
from django.core.exceptions import EmptyResultSet
from django.db import connections, models
from django.db.models import query as iterables
from django.db.models.expressions import Col, OrderBy, Ref
from django.db.models.sql.where import WhereNode
from django.db.models.utils import create_namedtuple_class

from .pager import Page, Pager, Term

#: An instance has the values of these fields as the driver gave them.
PLAIN = (models.AutoField, models.BigAutoField, models.IntegerField, models.BigIntegerField, models.CharField)
#: How to select a value that the driver would convert with a loss, such as SQLite's text for a time, or a `real`.
EXACT = {"sqlite": "+({})", "postgresql": "({})::text"}
#: The values of an `IN (...)` in SQL. `compile` sorts them, because they may come from a set.
LIST = re.compile(r"(?<= IN \()(?:'[^']*'|[^'()])*")


class Sql(models.Func):
    """SQL around expressions, without Django's conversions. The parameters follow those of the expressions."""

    def __init__(self, text: str, *expressions: Any, parameters: tuple[Any, ...] = ()) -> None:
        super().__init__(*expressions, output_field=models.Field())
        self.text, self.parameters = text, parameters

    def as_sql(self, compiler: Any, connection: Any, **context: Any) -> tuple[str, tuple[Any, ...]]:
        parts = [compiler.compile(expression) for expression in self.source_expressions]
        parameters = [value for _, values in parts for value in values]
        return self.text.format(*(sql for sql, _ in parts)), (*parameters, *self.parameters)

    def get_group_by_cols(self) -> list[Any]:
        return [column for expression in self.source_expressions for column in expression.get_group_by_cols()]


class QuerysetPager(Pager):
    def __init__(self, name: str, warn: Callable[[str], None], queryset: Any) -> None:
        super().__init__(name, warn)
        # A related manager's `all()` may be its prefetched queryset, which must not change.
        self.queryset = queryset.all()
        query, connection = self.queryset.query, connections[queryset.db]
        self.check(query)
        self.primary_key = primary_key(query.model, query.get_initial_alias())
        order = order_of(query, queryset.db)
        ordered = [term.expression for term in order]
        if any(part.contains_over_clause for part in [*ordered, *query.annotations.values(), query.where]):
            self.refuse("a window function would see only one page; put it in a subquery")
        # `standard_ordering` is false after `reverse()`, and the added terms then descend too.
        unique = [Term(part, not query.standard_ordering) for part in self.unique_parts(query, ordered)]
        if not unique:
            self.refuse("nothing tells the rows apart; select the primary key")
        self.set_order(order, unique, connection.features.nulls_order_largest)
        # `read` orders each page by `terms`, so the query loses its own order.
        query.order_by, query.default_ordering, query.standard_ordering = (), False, True
        self.shape = queryset._iterable_class  # what a row is: an instance, a dict, a tuple or one value
        self.attributes = [self.attribute(term.expression) for term in self.terms]
        self.aliases = {at: f"celeriac_key_{at}" for at, attribute in enumerate(self.attributes) if not attribute}
        names = queryset._fields or [*query.extra_select, *query.values_select, *query.annotation_select]
        self.names = [*names, *(name for name in query.annotation_select if name not in names)]
        for place, alias in self.aliases.items():
            query.add_annotation(exact(self.terms[place].expression, connection.vendor), alias)
        if self.shape in (iterables.FlatValuesListIterable, iterables.NamedValuesListIterable):
            self.queryset._iterable_class = iterables.ValuesListIterable  # `split_tuples` restores the shape

    async def call(self, function: Callable[[], Page]) -> Page:
        page: Page = await sync_to_async(function)()
        return page

    def check(self, query: Any) -> None:
        for is_used, what in (
            (query.is_sliced, "a slice"),
            (query.combinator, f"{query.combinator}()"),
            (query.distinct_fields, "distinct() of fields"),
            (query.extra_tables or query.extra_order_by, "the tables or the order of extra()"),
        ):
            if is_used:
                self.refuse(f"a queryset with {what} cannot be paged; choose the rows with filter()")

    def unique_parts(self, query: Any, ordered: list[Any]) -> list[Any]:
        """The expressions that tell rows apart: the primary keys, or with DISTINCT or GROUP BY what forms a group."""
        joined: list[Any] = []
        multiplied: set[str] = set()  # the aliases of tables that may give several rows for one of the model's
        for alias, join in query.alias_map.items():
            if join.parent_alias and query.alias_refcount[alias]:
                field = join.join_field
                is_many = isinstance(field, models.ForeignObjectRel) and not field.one_to_one
                if is_many:
                    model = field.related_model if field.one_to_many else field.model  # a generic relation
                    joined += primary_key(model, alias)
                if is_many or join.parent_alias in multiplied:
                    multiplied.add(alias)
        if not query.distinct and query.group_by is None:
            return self.primary_key + joined
        parts = [*(self.primary_key if query.default_cols else query.select), *query.annotation_select.values()]
        parts += ordered
        if not query.distinct:
            parts = [column for part in parts for column in part.get_group_by_cols()]
            parts += () if query.group_by is True else query.group_by  # `True` groups by the selected columns
        parts = [column for part in parts for column in unwrap(part)]
        if not set(self.primary_key).issubset(parts):
            return parts
        # The primary key determines all other parts, except those from a table in `multiplied`.
        return self.primary_key + [
            part for part in parts if not part.contains_aggregate and multiplied & {c.alias for c in columns(part)}
        ]

    def attribute(self, expression: Any) -> str | None:
        """The attribute in which a model instance has this term's exact value, so that it needs no further column."""
        if self.shape is iterables.ModelIterable and expression in self.primary_key:
            return expression.target.attname if type(expression.target) in PLAIN else None
        return None

    def read(self, conditions: list[Any], limit: int | None, is_filtered: bool = True, order: Any = None) -> Page:
        page = self.queryset.prefetch_related(None) if order else self.queryset.all()
        if not is_filtered:
            self.drop_filter(page.query)
        for condition in conditions:
            page.query.where.add(condition, "AND")
        if limit:
            page.query.order_by = tuple(
                OrderBy(expression, is_descending, nulls_first=last is False or None, nulls_last=last or None)
                for expression, is_descending, last in order or self.terms
            )
        rows = list(page[:limit])
        if rows and isinstance(rows[0], tuple):
            return self.split_tuples(rows)
        # `holders` are the dicts that have the key columns. With one term, a key is the bare value.
        holders = list(map(vars, rows)) if self.aliases and rows and not isinstance(rows[0], dict) else rows
        values = [
            list(map(attrgetter(attribute), rows)) if attribute else take(holders, self.aliases[place])
            for place, attribute in enumerate(self.attributes)
        ]
        return rows, list(zip(*values)) if len(values) > 1 else values[0]

    def drop_filter(self, query: Any) -> None:
        """Removes the conditions that only choose rows. With GROUP BY, those that affect a group's content stay."""
        if query.group_by is None:
            query.where = WhereNode()
            query.promote_joins(list(query.alias_map))  # outer joins, because an inner one also filters rows
            return
        has_key = {term.expression for term in self.terms}.issuperset(self.primary_key)
        parts = query.where.children if query.where.connector == "AND" else [query.where]
        parts = [part for part in parts if not part.contains_aggregate]
        # If each group is one row of the model (`has_key`), a condition on only its own table just chooses groups.
        own = {query.base_table}
        query.where = WhereNode([part for part in parts if not has_key or {c.alias for c in columns(part)} != own])

    def split_tuples(self, rows: list[Any]) -> Page:
        count = len(self.terms)
        items = map(itemgetter(0 if self.shape is iterables.FlatValuesListIterable else slice(-count)), rows)
        if self.shape is iterables.NamedValuesListIterable:
            items = map(create_namedtuple_class(*self.names)._make, items)
        return list(items), list(map(itemgetter(*range(-count, 0)), rows))

    def compare(self, expression: Any, operator: str, value: Any) -> Any:
        if value is None:  # the operator is `IS NULL` or `IS NOT NULL`
            return Sql(f"({{}}) {operator}", expression)
        if operator != "IN":
            return Sql(f"({{}}) {operator} %s", expression, parameters=(value,))
        # psycopg is slow with many parameters, whereas SQLite would cache each distinct statement.
        if connections[self.queryset.db].vendor == "postgresql" and set(map(type, value)) == {int}:
            return Sql(f"({{}}) IN ({str(value)[1:-1]})", expression)
        return Sql(f"({{}}) IN ({', '.join(['%s'] * len(value))})", expression, parameters=tuple(value))

    def any_of(self, ranges: list[list[Any]]) -> Any:
        text = " OR ".join(" AND ".join(["{}"] * len(conditions)) for conditions in ranges)
        return Sql(f"CASE WHEN {text} THEN 1 END = 1", *(part for conditions in ranges for part in conditions))

    def compile(self, expression: Any) -> tuple[str, str]:
        try:
            sql, parameters = self.queryset.query.get_compiler(self.queryset.db).compile(expression)
        except EmptyResultSet:
            self.refuse("the query has a term that no row can match; leave it out")
        text = sql % tuple(f"'{value}'" for value in parameters)
        return sql, LIST.sub(lambda found: ",".join(sorted(re.split(", ?", found[0]))), text)

    def may_be_null(self, expression: Any) -> bool:
        return expression not in self.primary_key

    def is_creation_time(self, expression: Any) -> bool:
        return isinstance(expression, Col) and bool(getattr(expression.target, "auto_now_add", False))

    def changes_by_itself(self, expression: Any) -> bool:
        return any(getattr(column.target, "auto_now", False) for column in columns(expression))


def order_of(query: Any, database: str) -> list[Term]:
    """Adds the joins that the order needs to the query."""
    if query.group_by is not None and not query.order_by:  # Django ignores the model's order then
        return []
    return [
        Term(part, by.descending, True if by.nulls_last else False if by.nulls_first else None)
        for by, _ in query.get_compiler(database).get_order_by()
        for part in unwrap(by.expression)
    ]


def primary_key(model: Any, alias: str) -> list[Any]:
    return unwrap(model._meta.pk.get_col(alias))


def unwrap(expression: Any) -> list[Any]:
    """The columns of an expression: splits a composite key, drops a constant, and makes equal columns compare equal."""
    if isinstance(expression, Ref):
        return unwrap(expression.source)
    if isinstance(expression, Col):
        return [expression.target.get_col(expression.alias)]
    if hasattr(expression, "get_cols"):
        return [part for column in expression.get_cols() for part in unwrap(column)]
    return [] if isinstance(expression, models.Value) else [expression]


def columns(expression: Any) -> Iterator[Any]:
    if isinstance(expression, Col):
        yield expression
    for source in getattr(expression, "get_source_expressions", list)():
        yield from columns(source)


def exact(expression: Any, vendor: str) -> Sql:
    is_plain = isinstance(expression, Col) and type(expression.output_field) in PLAIN
    return Sql("{}" if is_plain else EXACT.get(vendor, "{}"), expression)


def take(holders: list[Any], name: str) -> list[Any]:
    return [holder.pop(name) for holder in holders]
