"""The `Pager` for SQLAlchemy's `select` or `Query`: finds its order and unique columns, and reads its pages.

A *term* is one expression of the order. A row's *key* has its values for the terms, which are selected as last columns.
`pager.py` calls and documents `call`, `read`, `compare`, `any_of` and `compile`. `refuse` raises an error.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from operator import eq, ge, gt, itemgetter, le, lt
from typing import Any

import sqlalchemy as sa
from sqlalchemy.orm import Query
from sqlalchemy.sql import elements, expression, operators

from .pager import Page, Pager, Term

#: Whether NULLs sort last in an ascending order. For other databases, the query says NULLS FIRST or NULLS LAST.
NULLS_ARE_LARGEST = {"postgresql": True, "sqlite": False, "mysql": False, "mariadb": False, "mssql": False}
MODIFIERS = (operators.asc_op, operators.desc_op, operators.nulls_first_op, operators.nulls_last_op)
COMPARISONS = {"=": eq, "<": lt, ">": gt, "<=": le, ">=": ge, "IN": operators.in_op}
AGGREGATES = ("count", "sum", "avg", "min", "max")


class Raw(sa.types.UserDefinedType):
    """Turns off the conversions of a column's type."""

    cache_ok = True


class SelectPager(Pager):
    def __init__(self, name: str, warn: Callable[[str], None], select: Any, session: Any) -> None:
        super().__init__(name, warn)
        #: Whether a row of one value is given as that value.
        self.unpacks = True
        self.is_awaited = False  # whether the loop is an `async for`
        if isinstance(select, Query):
            session = select.session if session is None else session
            select = select.filter()  # a dynamic relationship becomes a plain query
            first = select.column_descriptions[0]
            self.unpacks, select = first["expr"] is first["entity"], select.statement  # only for a whole model
        self.check(select)
        self.select = select.order_by(None)
        entity = sa.inspect(select.column_descriptions[0].get("entity"), raiseerr=False)
        self.connect(session, entity)
        # Selecting only NULL drops the entities, and with them the joins of eager loaders. The query's own tables stay.
        bare = self.select.group_by(None).with_only_columns(sa.null(), maintain_column_froms=True)
        self.froms = bare.get_final_froms()
        order = list(map(self.term, flatten(select._order_by_clauses)))
        unique = self.unique_parts(entity, [term.expression for term in order])
        if not unique:
            self.refuse("the query has no primary key; pass a function that returns the rows after a key")
        self.set_order(order, list(map(Term, unique)), NULLS_ARE_LARGEST.get(self.dialect.name, True))
        keys = [self.exact(term.expression).label(f"celeriac_key_{at}") for at, term in enumerate(self.terms)]
        self.select = self.select.add_columns(*keys)

    async def call(self, function: Callable[[], Page]) -> Page:
        self.is_awaited = True
        page: Page = await self.run_sync(lambda _: function()) if self.run_sync else function()
        return page

    def check(self, select: Any) -> None:
        if not isinstance(select, expression.Select):
            self.refuse("only a select() can be paged; put a union or a text in its where()")
        if select._has_row_limiting_clause:
            self.refuse("a query with a limit or an offset cannot be paged; choose the rows with where()")
        if select._distinct_on or getattr(select, "_pre_columns_clause", None) is not None:
            self.refuse("a query with DISTINCT ON cannot be paged; choose the rows with where()")
        for part in walk(*select.selected_columns, *select._order_by_clauses):
            is_aggregate = isinstance(part, sa.sql.functions.Function) and part.name in AGGREGATES
            if isinstance(part, elements.Over) or is_aggregate and not select._group_by_clauses:
                self.refuse("a window function or an aggregate would see only one page; put it in a subquery")
        for option in select._with_options:
            # Looks for `contains_eager()` on a collection. SQLAlchemy 1.4 has `_to_bind` and tuples as paths.
            for load in getattr(option, "_to_bind", None) or getattr(option, "context", None) or ():
                if "eager_from_alias" not in getattr(load, "local_opts", ()):
                    continue
                # This is the relationship at the end of the option's path. `uselist` marks a collection.
                if (load.path[-1].property if isinstance(load.path, tuple) else load.path[-2]).uselist:
                    self.refuse("a page could end within a collection of contains_eager(); use selectinload()")

    def connect(self, session: Any, entity: Any) -> None:
        if not hasattr(session, "execute"):
            self.refuse("a select() needs session=, with a session or a connection")
        #: A scoped session may be removed and replaced during the loop.
        self.session = session if callable(session) else lambda: session
        current = self.synchronous()
        if hasattr(current, "get_bind"):
            current = current.get_bind(mapper=getattr(entity, "mapper", None), clause=self.select)
        self.dialect = current.dialect

    @property
    def run_sync(self) -> Any:
        return getattr(self.session(), "run_sync", None)

    def synchronous(self) -> Any:
        session = self.session()
        return getattr(session, "sync_session", getattr(session, "sync_connection", session))

    def term(self, clause: Any) -> Term:  # unwraps labels, and notes DESC and NULLS FIRST or LAST
        found = []
        while not isinstance(clause, expression.ScalarSelect):
            if isinstance(clause, elements._textual_label_reference):
                clause = self.named(clause.element)
            elif isinstance(clause, (elements.Label, elements._label_reference, elements.Grouping)):
                clause = clause.element
            elif isinstance(clause, elements.UnaryExpression) and clause.modifier in MODIFIERS:
                found.append(clause.modifier)
                clause = clause.element
            else:
                break
        if not isinstance(clause, elements.ColumnElement) or getattr(clause, "is_literal", False):
            self.refuse(f"the text {str(clause)!r} cannot be compared with a cursor; use columns")
        nulls_last = True if operators.nulls_last_op in found else False if operators.nulls_first_op in found else None
        return Term(clause, operators.desc_op in found, nulls_last)

    def named(self, name: str) -> Any:
        for columns in (self.select.selected_columns, *(table.c for table, _ in tables(self.froms))):
            if name in columns:
                return columns[name]
        self.refuse(f"the query has no column {name!r}")

    def unique_parts(self, entity: Any, ordered: list[Any]) -> list[Any]:
        """The expressions that tell the rows apart."""
        select = self.select
        if select._distinct or select._group_by_clauses:
            clauses = [*select.selected_columns, *ordered] if select._distinct else select._group_by_clauses
            parts = dict.fromkeys(self.term(clause).expression for clause in flatten(clauses))
            # If a table's whole primary key is among the parts, its other columns add nothing.
            whole = {table for table, _ in tables(self.froms) if is_within(table.primary_key, parts)}
            keys = {column for table in whole for column in table.primary_key}
            return [part for part in parts if part in keys or not is_within(tables_in(part), whole)]
        unique = []
        if entity is not None:  # a mapper may have a key that its table lacks
            unique = [entity.selectable.corresponding_column(column) for column in entity.mapper.primary_key]
            unique = [column for column in unique if column is not None]
        known = {column.table for column in unique}
        equal = [pair for _, condition in tables(self.froms) for pair in equalities(condition)]
        for table, _ in tables(self.froms):
            # A join to a primary key does not multiply rows.
            fixed = {column for column, other in equal if getattr(other, "table", None) in known}
            if table not in known:
                unique += [column for column in table.primary_key if column not in fixed]
                known.add(table)
        return unique

    def exact(self, part: Any) -> Any:
        """Selects a term as the driver's own value, which a cursor can compare without a loss."""
        kind = getattr(part.type, "impl", part.type)
        # MySQL sorts an ENUM by its number but compares its text, and it rounds a FLOAT.
        is_inexact = getattr(kind, "native_enum", False) or kind.__visit_name__.lower() == "float"
        if isinstance(kind, (sa.JSON, sa.ARRAY)) or self.dialect.name in ("mysql", "mariadb") and is_inexact:
            self.refuse(f"a cursor cannot hold the type of {self.compile(part)[0]}; cast it to a number or a text")
        if self.dialect.name == "postgresql" and isinstance(kind, sa.Float):
            part = sa.cast(part, sa.Float(53))  # a `real` is compared with more digits than it shows
        return sa.type_coerce(part, Raw())

    def clause(self, term: Term) -> Any:  # for ORDER BY; an unknown database is told to sort NULLs as the largest
        part, is_descending, nulls_last = term
        if nulls_last is None and self.dialect.name not in NULLS_ARE_LARGEST and self.may_be_null(part):
            nulls_last = not is_descending
        part = part.desc() if is_descending else part.asc()
        return part if nulls_last is None else part.nulls_last() if nulls_last else part.nulls_first()

    def read(self, conditions: list[Any], limit: int | None, is_filtered: bool = True, order: Any = None) -> Page:
        if self.run_sync and not self.is_awaited:
            self.refuse("an asynchronous session needs `async for`")
        select = self.select if is_filtered else self.unfiltered()
        for condition in conditions:
            select = select.having(condition) if select._group_by_clauses else select.where(condition)
        if limit:
            select = select.order_by(*map(self.clause, order or self.terms)).limit(limit)
        result = self.synchronous().execute(select)
        key = itemgetter(*range(-len(self.terms), 0))
        if result._unique_filter_state:  # `joinedload` gives a row for each member of a collection
            result = result.unique(key)
        frozen = result.freeze()
        rows = frozen().all()
        if not rows:
            return [], []
        width = len(rows[0]) - len(self.terms)
        items = map(itemgetter(0), rows) if width == 1 and self.unpacks else frozen().columns(*range(width))
        return list(items), list(map(key, rows))

    def unfiltered(self) -> Any:
        """The query without the conditions that only choose rows. Those that join tables or affect a group stay."""
        select, terms = self.select.where(), {term.expression for term in self.terms}  # `where()` makes a copy
        whole = {table for table, _ in tables(self.froms) if is_within(table.primary_key, terms)}
        keyed = {table for table, _ in tables(self.froms) if len(table.primary_key)}

        def shapes_rows(condition: Any) -> bool:
            used = set(tables_in(condition))
            # A condition on tables whose primary keys are among the terms keeps or drops whole groups.
            if select._group_by_clauses:
                return not is_within(used, whole)
            # In a query of several tables, a condition stays if it may join them, or uses one without a primary key.
            is_join = len(self.froms) > 1 and len(used) != 1
            return is_join or len(list(tables(self.froms))) > 1 and not used <= keyed

        conditions = [part for condition in select._where_criteria for part in conjuncts(condition)]
        select._where_criteria, select._having_criteria = tuple(filter(shapes_rows, conditions)), ()
        return select

    def compare(self, expression: Any, operator: str, value: Any) -> Any:
        part = sa.type_coerce(elements.Grouping(expression), Raw())
        if value is None:
            return part.is_(None) if operator == "IS NULL" else part.is_not(None)
        return COMPARISONS[operator](part, sa.bindparam(None, value, Raw(), expanding=operator == "IN"))

    def any_of(self, ranges: list[list[Any]]) -> Any:
        return sa.case(*((sa.and_(*conditions), 1) for conditions in ranges)) == 1  # unlike OR, this uses no index

    def compile(self, expression: Any) -> tuple[str, str]:  # the SQL, without and with its parameters
        compiled = expression.compile(dialect=self.dialect)
        values = [sorted(map(str, one.value)) if one.expanding else one.effective_value for one in compiled.bind_names]
        return str(compiled), " ".join(map(str, [compiled, *values]))

    def may_be_null(self, expression: Any) -> bool:
        return not any(isinstance(table, sa.Table) and expression in set(table.primary_key) for table in self.froms)

    def changes_by_itself(self, expression: Any) -> bool:
        columns = [column for part in walk(expression) for column in getattr(part, "base_columns", ())]
        return any(getattr(column, "onupdate", None) is not None for column in columns)


def flatten(clauses: Any) -> list[Any]:
    """An entity or a composite attribute stands for its columns."""
    return [part for clause in clauses for part in (clause if isinstance(clause, elements.ClauseList) else [clause])]


def walk(*parts: Any) -> Iterator[Any]:
    """The expressions and all within them, except for subqueries."""
    for part in parts:
        yield part
        if not isinstance(part, (expression.ScalarSelect, elements.ColumnClause)):
            yield from walk(*part.get_children())


def tables(froms: list[Any], condition: Any = None) -> Iterator[tuple[Any, Any]]:
    """Each table, with the condition that joins it."""
    for part in froms:
        if isinstance(part, sa.sql.selectable.FromGrouping):
            yield from tables([part.element], condition)
        elif isinstance(part, expression.Join):
            yield from tables([part.left], condition)
            yield from tables([part.right], None if part.full else part.onclause)
        elif isinstance(part, expression.FromClause):
            yield part, condition


def tables_in(part: Any) -> list[Any]:
    return [column.table for column in walk(part) if isinstance(column, elements.ColumnClause)]


def conjuncts(condition: Any) -> list[Any]:
    if getattr(condition, "operator", None) is operators.and_:
        return [part for clause in condition.clauses for part in conjuncts(clause)]
    return [condition]


def equalities(condition: Any) -> Iterator[tuple[Any, Any]]:
    for part in conjuncts(condition):
        if getattr(part, "operator", None) is eq:
            yield from ((part.left, part.right), (part.right, part.left))


def is_within(parts: Any, others: Any) -> bool:  # false without parts, as for a table without a primary key
    return len(parts) > 0 and all(part in others for part in parts)
