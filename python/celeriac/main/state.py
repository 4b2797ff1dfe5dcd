"""Makes `celery.worker.state` show the messenger's state. It is fetched when the app looks, so tasks cost nothing.

Apps import its objects by name, so each object gets a new class in place. Before and after the worker runs, and in
forked processes, they behave as Celery's own.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from copy import deepcopy
from functools import cache
from typing import Any
from weakref import WeakSet

from celery import current_app
from celery._state import get_current_worker_task
from celery.utils.collections import LimitedSet
from celery.worker import state
from celery.worker.request import Request
from kombu.clocks import LamportClock
from kombu.message import Message

from ..messenger import call, is_connected
from ..messenger.carried import pack_each

#: Celery's own table. It has the requests that run in one of Celery's pools.
_own_requests = state.requests
_sent_stamps: dict[str, Any] = {}  # the `revoked_stamps` that the messenger knows


class RequestView(Request):
    """A request that the messenger holds, made from its entry in `inspect active`."""

    def __init__(self, info: dict[str, Any]) -> None:
        headers = {"id": info["id"], "task": info["type"], "shadow": info["name"]}
        headers.update(argsrepr=repr(info["args"]), kwargsrepr=repr(info["kwargs"]))
        delivery = info["delivery_info"]
        message = Message(headers=headers, delivery_info=delivery, properties={"priority": delivery.get("priority")})
        body: Any = info["args"], info["kwargs"], {}
        super().__init__(message, app=current_app, hostname=info["hostname"], body=body, decoded=True)
        self.time_start, self.worker_pid = info["time_start"], info["worker_pid"]
        self.acknowledged = info["acknowledged"]

    def terminate(self, pool: Any, signal: Any = None) -> None:
        call("terminate", task_id=self.id, signal=signal or "TERM")

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Request) and other.id == self.id

    def __hash__(self) -> int:
        return hash(self.id)


def requests(infos: Iterable[dict[str, Any]]) -> dict[str, Any]:
    return {info["id"]: _own_requests.get(info["id"]) or RequestView(info) for info in infos}


def reserved() -> dict[str, Any]:
    return requests([*call("reserved"), *call("active")])


def active() -> dict[str, Any]:
    infos = call("active")
    # The messenger learns of a start a moment later, but a task must see itself.
    own = getattr(getattr(get_current_worker_task(), "request", None), "id", None)
    if own and all(info["id"] != own for info in infos):
        return {id: request for id, request in reserved().items() if id == own} | requests(infos)
    return requests(infos)


def scheduled() -> dict[str, Any]:
    return requests(entry["request"] for entry in call("scheduled"))


class RequestSet(WeakSet[Any]):
    fetch: Callable[[], dict[str, Any]]

    def __iter__(self) -> Iterator[Any]:
        return iter(self.fetch().values()) if is_connected() else super().__iter__()

    def __len__(self) -> int:
        return len(self.fetch()) if is_connected() else super().__len__()

    def __contains__(self, request: Any) -> bool:
        return getattr(request, "id", None) in self.fetch() if is_connected() else super().__contains__(request)

    def copy(self) -> Any:
        return set(self)


class Revoked(LimitedSet):
    def add(self, item: Any, now: float | None = None) -> None:
        self.update([item]) if is_connected() else super().add(item, now)

    def update(self, other: Any) -> None:
        call("add_revoked", ids=list(other or ())) if is_connected() else super().update(other)

    def discard(self, item: Any) -> None:
        call("discard_revoked", ids=[item]) if is_connected() else super().discard(item)

    pop_value = discard

    def clear(self) -> None:
        call("discard_revoked", ids=None) if is_connected() else super().clear()

    def as_dict(self) -> Any:
        return dict.fromkeys(self, time.monotonic()) if is_connected() else super().as_dict()

    def __contains__(self, item: Any) -> Any:
        return call("is_revoked", id=item) if is_connected() else super().__contains__(item)

    def __iter__(self) -> Any:
        return iter(call("revoked")) if is_connected() else super().__iter__()

    def __len__(self) -> int:
        return sum(1 for _ in self)

    def __bool__(self) -> bool:
        return len(self) > 0

    def __reduce__(self) -> Any:
        """A pickle must not name this class: Celery's worker reads the state file, too."""
        return LimitedSet, (self.maxlen, self.expires, self.as_dict(), self.minlen)


class Clock(LamportClock):
    """`app.clock`. The messenger has the logical clock of the worker."""

    @property
    def value(self) -> Any:
        return call("clock_value") if is_connected() else self.__dict__["value"]

    @value.setter
    def value(self, value: int) -> None:
        """A running clock never goes back."""
        self.__dict__["value"] = value
        if is_connected():
            self.adjust(value - 1)  # `adjust` adds one

    def adjust(self, other: int) -> Any:
        return call("clock_adjust", other=other) if is_connected() else super().adjust(other)

    def forward(self) -> Any:
        return call("clock_adjust", other=0) if is_connected() else super().forward()


def fetching(base: Any, fetch: Callable[[], Any]) -> Any:
    """A subclass of a container. While the worker runs, each read sees a fresh result of `fetch`."""

    def reader(name: str) -> Callable[..., Any]:
        def read(self: Any, *args: Any) -> Any:
            return getattr(base, name)(base(fetch()) if is_connected() else self, *args)

        return read

    names = (
        "__contains__", "__eq__", "__getitem__", "__iter__", "__len__", "__reduce__", "__repr__", "copy", "get",
        "items", "keys", "values",
    )  # fmt: skip
    return type(base.__name__, (base,), {name: reader(name) for name in names if name in dir(base)})


def totals() -> Any:
    return call("stats")["total"]


@cache
def install() -> None:
    """Gives the objects their classes. A `dict` or `list` has to be replaced, if possible before the app imports it."""
    for name, fetch in (("active", active), ("reserved", reserved), ("scheduled", scheduled)):
        if (request_set := getattr(state, f"{name}_requests", None)) is not None:
            request_set.__class__, request_set.fetch = RequestSet, fetch
    state.revoked.__class__ = Revoked
    state.total_count.__class__ = fetching(Counter, totals)
    state.all_total_count = fetching(list, lambda: [sum(totals().values())])([0])
    state.requests = fetching(dict, reserved)()


def attach(app: Any) -> None:
    """The messenger takes over the clock, and what the app has revoked so far."""
    if type(app.clock) is LamportClock:
        value, app.clock.__class__ = app.clock.value, Clock
        if value:
            app.clock.value = value
    state.revoked.update(list(LimitedSet.__iter__(state.revoked)))
    send_stamps()


def detach() -> None:
    _sent_stamps.clear()
    state.should_stop = state.should_terminate = None


def send_stamps() -> None:
    """Passes on what the app has added to `revoked_stamps`, a plain dict that cannot report changes itself."""
    if state.revoked_stamps != _sent_stamps and is_connected():
        _sent_stamps.clear()
        _sent_stamps.update(deepcopy(state.revoked_stamps))
        call("revoke_by_stamped_headers", headers=pack_each(_sent_stamps))
