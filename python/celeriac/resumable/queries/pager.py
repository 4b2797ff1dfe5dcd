"""Keyset paging for `each`, apart from any ORM: a page has the rows that follow the *cursor*, the last finished key.

A *term* is one expression of the order, and its *place* is its index there. `unique` has the places that identify a
row. A row's *key* holds its values for the terms: a tuple, or the value itself if there is one term. They are the
driver's values, because an ORM's conversions may round them or change their format.

A plain `for` never meets the rows that its body adds. So a loop notes the *ends* of its keys at its first page, and
leaves out the rows beyond them.
"""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator
from typing import Any, NamedTuple, NoReturn

from ..run import CheckpointError
from .cursors import decode, encode

#: Items, and their keys.
Page = tuple[list[Any], list[Any]]

VOLATILE = re.compile(
    r"\b(rand|random|newid|uuid|gen_random_uuid|now|(clock|statement|transaction)_timestamp)\(|'now'"
    r"|(?<![\w.\"`])(current_date|(current_|local)time(stamp)?)\b",
    re.IGNORECASE,
)
ADVICE = "order by the primary key, or by columns that do not change"
#: Oracle takes no more values in a list, and SQLite limits the depth of a condition.
MAX_LIST, MAX_ALTERNATIVES = 1000, 250
#: Fewer moved rows than this may well be the work of another process.
MANY_MOVES = 3


class Term(NamedTuple):
    expression: Any
    is_descending: bool = False
    #: `None` leaves it to the database.
    nulls_last: bool | None = None


class Pager(ABC):
    def __init__(self, name: str, warn: Callable[[str], None]) -> None:
        self.name, self.warn = name, warn
        #: The keys of the last page, and whether rows followed it.
        self.keys: list[Any] = []
        self.has_more = True
        #: How many finished rows in succession the task has moved ahead of the cursor, by changing a column of the
        #: order. The count is stored in the cursor, since each run may see only one move.
        self.moves = 0
        #: Pairs of a place and the encoded last value there. It is `None` until the first page is read.
        self.ends: list[list[Any]] | None = None

    def fetch(self, cursor: Any, size: int) -> Page:
        """The next rows after the cursor, or the first ones for `None`."""
        ranges: list[list[Any]] = [[]]
        if cursor is not None:
            follows_page = bool(self.keys) and cursor == self.cursor(self.keys[-1])
            values, self.moves = self.parse(cursor)
            ranges = list(self.ranges_after(values))
            if len(self.unique) < len(self.terms):
                self.check_moves(self.keys if follows_page else [values], ranges)
            if follows_page and not self.has_more:
                return [], []
            if self.moves >= MANY_MOVES:
                self.refuse(f"finished rows move ahead in the order {self.order}, and would come again; {ADVICE}")
        items: list[Any] = []
        keys: list[Any] = []
        for conditions in ranges:
            # One more row shows the end, and a key that the next page would skip because it comes twice.
            new_items, new_keys = self.read(conditions, size + 1 - len(items))
            self.check_keys(new_keys)
            items += new_items
            keys += new_keys
            if len(items) > size:
                break
        self.keys, self.has_more = keys[:size], len(keys) > size
        if self.ends is None and keys:
            self.ends = self.find_ends()
        return items[:size], keys[:size]

    def find_ends(self) -> list[list[Any]]:
        """Finds the ends: the greatest value of each integer id, or else the last value of the order's first term.

        A new row has a greater id wherever it sorts. With other keys, it is noticed only if it sorts last. A first term
        that can change gets no end, because an old row could move beyond it.
        """
        # The places of the id, without further columns that may be NULL. One with other values than integers becomes 0.
        own = [at for at in self.unique if at == self.unique[0] or not self.may_be_null(self.terms[at].expression)]
        places = {at if set(map(type, self.values_at(at, self.keys))) == {int} else 0 for at in own}
        if 0 not in self.unique and not self.is_creation_time(self.terms[0].expression):
            places.discard(0)
        ends = ((place, self.last_value(place)) for place in sorted(places))
        return [[place, encode(value)] for place, value in ends if value is not None]

    def last_value(self, place: int) -> Any:
        """The last value of the order's first term, or the greatest of an id in another place."""
        (expression, is_descending, _), keys = self.terms[place], self.keys
        if self.has_more:
            backwards = Term(expression, place > 0 or not is_descending)  # an id: greatest first; term 0: reversed
            keys = self.read([self.compare(expression, "IS NOT NULL", None)], 1, order=[backwards])[1]
        values = self.values_at(place, keys)
        return (max(values) if place else values[-1]) if values else None

    def values_at(self, place: int, keys: list[Any]) -> list[Any]:
        values = [key[place] for key in keys] if len(self.terms) > 1 else keys
        return [value for value in values if value is not None]

    def before_end(self) -> list[Any]:
        """The condition that keeps the first term within its end. One for another term could spoil the index scan."""
        expression, is_descending, _ = self.terms[0]
        ends = (decode(value) for place, value in self.ends or () if place == 0)
        return [self.compare(expression, ">=" if is_descending else "<=", end) for end in ends]

    def without_new(self, items: list[Any], keys: list[Any]) -> Iterable[tuple[Any, Any]]:
        """Pairs items with keys, and drops the rows whose id is beyond its end. The SQL has checked only place 0."""
        pairs: Iterable[tuple[Any, Any]] = zip(items, keys)
        for place, end in self.ends or ():
            if place:
                pairs = [pair for pair in pairs if type(pair[1][place]) is not int or pair[1][place] <= decode(end)]
        return pairs

    def fetch_again(self, cursors: list[Any]) -> Page:
        """Rereads the rows of an unfinished item under their old keys, even if they no longer match the filter."""
        rows, self.moves = [self.parse(cursor)[0] for cursor in cursors], self.parse(cursors[-1])[1]
        self.keys, self.has_more = rows if len(self.terms) > 1 else [row[0] for row in rows], True
        found: dict[str, Any] = {}
        for conditions in self.among(rows):
            items, keys = self.read(conditions, None, is_filtered=False)
            found.update(zip(map(self.identity, keys), items))
        keys = [key for key in self.keys if self.identity(key) in found]
        return [found[self.identity(key)] for key in keys], keys

    def cursor(self, key: Any) -> list[Any]:
        values = list(map(encode, key)) if len(self.terms) > 1 else [encode(key)]
        return [*values, {"moves": self.moves}] if self.moves else values

    def parse(self, cursor: list[Any]) -> tuple[tuple[Any, ...], int]:
        """Splits a stored cursor into the values of the terms and the count `moves`."""
        count = len(self.terms)
        return tuple(map(decode, cursor[:count])), cursor[count]["moves"] if cursor[count:] else 0

    def identity(self, key: Any) -> str:
        """Names the row, wherever it is in the order."""
        cursor = self.cursor(key)
        return ", ".join(ascii(cursor[place]) for place in self.unique)

    def set_order(self, order: list[Term], unique: list[Term], nulls_are_largest: bool) -> None:
        """Completes the query's order with the terms that tell all rows apart."""
        terms: dict[Any, Term] = {}
        for term in order + unique:
            if any(other.expression not in terms for other in unique):
                terms.setdefault(term.expression, term)
        self.terms = list(terms.values())
        places = {expression: place for place, expression in enumerate(terms)}
        self.unique = list(dict.fromkeys(places[term.expression] for term in unique))
        self.nulls_are_largest = nulls_are_largest
        #: The order as text. It is stored with the cursor, so a later run notices a changed order.
        self.order = ", ".join(map(self.describe, self.terms))

    def describe(self, term: Term) -> str:
        sql, text = self.compile(term.expression)
        if VOLATILE.search(sql):
            self.refuse(f"the order by {sql} differs in each query; {ADVICE}")
        if self.changes_by_itself(term.expression):
            self.refuse(f"each update of a row changes {sql}, so the loop could miss or repeat it; {ADVICE}")
        nulls = {None: "", True: " NULLS LAST", False: " NULLS FIRST"}[term.nulls_last]
        return text + " DESC" * term.is_descending + nulls

    def ranges_after(self, values: tuple[Any, ...]) -> Iterator[list[Any]]:
        """The conditions for the later rows, nearest first.

        Each is one range of an index. Joined by OR, they would make each page scan the equal values before it.
        """
        equal = [self.equal(place, values) for place in range(len(values))]
        for place, (expression, is_descending, nulls_last) in reversed(list(enumerate(self.terms))):
            if nulls_last is None:
                nulls_last = self.nulls_are_largest != is_descending
            before = equal[:place] or self.before_end()
            if values[place] is not None:
                yield [*before, self.compare(expression, "<" if is_descending else ">", values[place])]
                if nulls_last and self.may_be_null(expression):
                    yield [*equal[:place], self.compare(expression, "IS NULL", None)]
            elif not nulls_last:
                yield [*before, self.compare(expression, "IS NOT NULL", None)]

    def among(self, rows: list[tuple[Any, ...]]) -> Iterator[list[Any]]:
        """The conditions that find these rows wherever they are in the order, for some at a time."""
        is_simple = len(self.unique) == 1 and not self.may_be_null(self.terms[self.unique[0]].expression)
        size = MAX_LIST if is_simple else MAX_ALTERNATIVES
        for start in range(0, len(rows), size):
            some = rows[start : start + size]
            columns = [(self.terms[at].expression, [row[at] for row in some]) for at in self.unique]
            conditions = [self.compare(column, "IN", values) for column, values in columns if None not in values]
            if len(columns) > 1 or not conditions:
                conditions.append(self.any_of([[self.equal(at, row) for at in self.unique] for row in some]))
            yield conditions

    def equal(self, place: int, values: tuple[Any, ...]) -> Any:
        return self.compare(self.terms[place].expression, "IS NULL" if values[place] is None else "=", values[place])

    def check_keys(self, keys: list[Any]) -> None:
        try:
            if keys:
                self.cursor(keys[0])
                self.cursor(keys[-1])
            if len(set(keys)) < len(keys):
                self.refuse(f"several rows are equal in {self.order}; use distinct(), or a subquery in place of a join")
        except TypeError as error:
            self.refuse(f"a cursor cannot hold {self.order} ({error}); order by numbers, texts or times")

    def check_moves(self, finished: list[Any], ranges: list[list[Any]]) -> None:
        """Looks for finished rows that are ahead of the cursor again."""
        if not ranges:
            return
        is_ahead = self.any_of(ranges)
        moved = sum(len(self.read([*conditions, is_ahead], None)[1]) for conditions in self.among(finished))
        # The count goes on only while at least half of the finished rows move.
        self.moves = self.moves + moved if 2 * moved >= len(finished) else 0
        if moved:
            self.warn(f"may repeat rows of {self.name!r} that have moved ahead in the order {self.order}; {ADVICE}")

    def is_creation_time(self, expression: Any) -> bool:
        return False

    def refuse(self, reason: str) -> NoReturn:
        raise CheckpointError(f"{self.name!r}: {reason}")

    @abstractmethod
    async def call(self, function: Callable[[], Page]) -> Page:
        """Runs queries from a coroutine."""

    @abstractmethod
    def read(self, conditions: list[Any], limit: int | None, is_filtered: bool = True, order: Any = None) -> Page:
        """The rows that meet all conditions. Without a limit, they are not ordered. `order` replaces the terms.

        Unless `is_filtered`, only those of the query's own conditions apply that decide what a row holds.
        """

    @abstractmethod
    def compare(self, expression: Any, operator: str, value: Any) -> Any:
        """A condition that passes the value to the driver as it is."""

    @abstractmethod
    def any_of(self, ranges: list[list[Any]]) -> Any:
        """A condition for the rows in any range. It is a CASE, so that the database chooses no index for it."""

    @abstractmethod
    def compile(self, expression: Any) -> tuple[str, str]:
        """Its SQL, and a text with its parameters too. Lists are sorted there, since they may come from sets."""

    @abstractmethod
    def may_be_null(self, expression: Any) -> bool: ...

    @abstractmethod
    def changes_by_itself(self, expression: Any) -> bool: ...
