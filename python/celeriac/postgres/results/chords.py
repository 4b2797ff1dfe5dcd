"""Gathers the results of a chord's header for its body, as `celery/backends/redis.py` does."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

from celery import states
from celery.exceptions import ChordError

from ..revocation import text_of
from ..row import Outgoing

IS_DONE = "SELECT is_done FROM @schema@.chord WHERE id = @schema@.id_key($1)"


class Header(NamedTuple):
    #: The index in the header and the encoded dict of each part.
    parts: list[tuple[int | None, bytes]]
    #: The encoded group, which only a nested header has.
    saved: bytes | None


def read_header(backend: Any, chord: str) -> Header:
    """A chord that is done has no parts."""
    places, metas, saved, last = backend.call("SELECT * FROM @schema@.read_chord($1, $2)", chord, None)
    parts, has_pages = list(zip(places, metas)), last is not None
    while last is not None:
        places, metas, _, last = backend.call("SELECT * FROM @schema@.read_chord($1, $2)", chord, last)
        parts += zip(places, metas)
    # Another run of the last part may have deleted the later pages.
    return Header([] if has_pages and any(backend.call(IS_DONE, chord)) else parts, saved)


def outcomes_of(backend: Any, header: Header, chord: str, uncounted: Iterable[Outgoing]) -> list[dict[str, Any]]:
    """The dict of each part, in the order of the header."""
    own = [(row.facts.get("index"), row.body) for row in uncounted if row.facts.get("chord") == chord]
    found: dict[tuple[float, str], dict[str, Any]] = {}
    for place, encoded in (*header.parts, *own):
        meta = backend.decode_result(encoded)
        found.setdefault((math.inf if place is None else place, text_of(meta["task_id"])), meta)
    return [found[key] for key in sorted(found)]


def join_flat(outcomes: list[dict[str, Any]]) -> list[Any]:
    for meta in outcomes:
        if meta["status"] in states.PROPAGATE_STATES:
            error = ChordError(f"Dependency {meta['task_id']} raised {meta['result']!r}")
            error.__cause__ = meta["result"] if isinstance(meta["result"], Exception) else None
            raise error
    return [meta["result"] for meta in outcomes]


def join_nested(backend: Any, saved: bytes, parts: list[dict[str, Any]]) -> Any:
    """Raises the exception of a member that has failed. The store may not have the results of the parts yet."""
    group = backend.decode(saved)["result"]
    outcomes = {text_of(meta["task_id"]): meta for meta in parts}
    ids = list(ids_in(group))
    for key in ids:
        if key in outcomes:
            value_of(outcomes[key])
    missing = {key for key in ids if key not in outcomes}
    for key, meta in backend.get_many(missing, timeout=backend.app.conf.result_chord_join_timeout):
        value_of(outcomes.setdefault(key, meta))
    return values_in(group, outcomes)


def split(node: Any) -> tuple[str, Any]:
    """The id and the members of what `as_tuple` gives. A single task has `None` for members."""
    head, members = node
    return text_of(head[0] if isinstance(head, (list, tuple)) else head), members


def ids_in(node: Any) -> Iterator[str]:
    key, members = split(node)
    if members is None:
        yield key
    for member in members or ():
        yield from ids_in(member)


def values_in(node: Any, outcomes: dict[str, dict[str, Any]]) -> Any:
    key, members = split(node)
    return outcomes[key]["result"] if members is None else [values_in(member, outcomes) for member in members]


def value_of(meta: dict[str, Any]) -> Any:
    if meta["status"] in states.PROPAGATE_STATES:
        raise meta["result"]
    return meta["result"]
