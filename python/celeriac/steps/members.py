"""Keeps `consumer.gossip.state` up to date. The messenger reports changes of the cluster, and no heartbeats."""

from __future__ import annotations

import time
from typing import Any

from celery.events.state import Worker

from .. import messenger

#: The fields of a heartbeat that change. They are fetched from the leader of the cluster when the app reads one.
LOAD = frozenset(("active", "clock", "heartbeats", "loadavg", "processed"))
#: Seconds for which they are fresh: Celery's interval of heartbeats.
FRESH = 2.0
#: Seconds until a leader that has not answered is asked again. Each question blocks the caller for up to a second.
RETRY = 10.0


class Member(Worker):
    """A worker that is alive until the messenger reports its end."""

    members: Members | None = None

    def __getattribute__(self, name: str) -> Any:
        if name in LOAD and self.members is not None:
            self.members.refresh(self.hostname)
        return super().__getattribute__(name)

    @property
    def alive(self) -> bool:
        return self.members is not None or bool(super().alive)

    def __reduce__(self) -> Any:
        return Worker, super().__reduce__()[1]

    def take(self, fields: dict[str, Any]) -> None:
        # Celery's event handler keeps this very list, so it changes in place. Plain access would call `refresh`.
        object.__getattribute__(self, "heartbeats")[:] = fields["heartbeats"]
        self.update({name: value for name, value in fields.items() if name != "heartbeats"})


class Members:
    def __init__(self, state: Any) -> None:
        self.workers = state.workers
        self.workers.limit = None  # the messenger limits the number of workers
        self.expires = 0.0
        #: The workers that have joined since the leader last answered.
        self.new: set[str] = set()
        self.is_answered = True

    def join(self, fields: dict[str, Any]) -> Member:
        hostname = fields["hostname"]
        known = self.workers.data.get(hostname)
        member = self.workers[hostname] = known if isinstance(known, Member) else Member(hostname)
        member.take(fields)
        member.members = self
        self.new.add(hostname)
        return member

    def end(self, fields: dict[str, Any], has_left: bool) -> Any:
        """The worker is not alive any more. It stays in the state until `forget`."""
        member = self.workers.data.get(fields["hostname"])
        if not isinstance(member, Member):
            member = self.join(fields)
        member.members = None
        # A lost worker gets a heartbeat that has just expired, so that Celery's `alive` is false. The window is in
        # percent.
        member.heartbeats[:] = [] if has_left else [time.time() - member.freq * member.expire_window / 100]
        return member

    def forget(self, hostname: str) -> None:
        self.workers.pop(hostname, None)
        self.new.discard(hostname)

    def refresh(self, hostname: str) -> None:
        """Fetches the load of all workers if it is stale, or if this one is new and the leader has been answering."""
        is_fresh = time.monotonic() < self.expires and not (self.is_answered and hostname in self.new)
        if is_fresh or not messenger.is_connected():
            return
        members = messenger.call("members_with_load")
        self.is_answered = members is not None
        self.expires = time.monotonic() + (FRESH if self.is_answered else RETRY)
        self.new.clear()
        for fields in members or messenger.call("members"):
            member = self.workers.data.get(fields["hostname"])
            if isinstance(member, Member) and member.members is self:
                member.take(fields)
