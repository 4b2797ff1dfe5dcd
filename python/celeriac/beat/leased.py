"""Runs a scheduler class of the app, such as django-celery-beat's, only while this instance holds the lease.

The messenger (the Rust process) competes for the lease. A *term* is one period in which this instance holds it. The
messenger publishes the tasks, and refuses those of an ended term (`crates/python/src/beat/lease.rs`). `link.heard` has
its last message of each kind:

- `term`: the number of a new term and the last runs that the broker has recorded, or `None` at a term's end;
- `outcome`: the answer to a request, which is `None` or a refusal;
- `standalone`: why there is no lease, so the class runs as in Celery;
- `publishes`: whether the class sends its tasks itself, because they go to another broker.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import suppress
from copy import copy
from functools import partial, wraps
from typing import Any

from celery import beat, signals
from celery.beat import logger
from celery.utils.imports import qualname

from ..client.link import Link
from . import entries
from .producer import Message, capturing, without_waiting_for_results

#: If the broker has no last runs, a scheduler counts as outdated once it has not been current for so many seconds.
STALE = 15


class LeaseLost(BaseException):
    """Ends a tick. It is no `Exception`, because Celery's handlers would catch it and count the run as sent."""


class Lease:
    def __init__(self, service: Any) -> None:
        self.service = service
        self.link: Link | None = None
        #: The number of the term in which this instance leads.
        self.term: int | None = None
        self.is_standalone = False
        self.next_tick = 0.0
        #: When the scheduler last knew every run, in microseconds; 0 once it is discarded.
        self.current_at = 0
        #: The name and the lateness of the run that is being sent, and whether `send` has reported it to the messenger.
        self.run = ("", 0)
        self.is_recorded = False
        #: `beat_schedule` before any scheduler has changed it.
        self.configured = {name: copy(fields) for name, fields in service.app.conf.beat_schedule.items()}

    def new_scheduler(self) -> Any:
        self.current_at = now()
        scheduler = self.service.get_scheduler()
        tolerate_broken_entries(scheduler)
        scheduler.tick = partial(self.tick, scheduler, scheduler.tick)
        scheduler.apply_entry = partial(self.apply_entry, scheduler.apply_entry)
        return scheduler

    def tick(self, scheduler: Any, own_tick: Callable[[], Any]) -> Any:
        """Returns within a second, unless the scheduler's own tick takes longer."""
        link = self.link or self.connect(scheduler)
        if "standalone" in link.heard:
            if not self.is_standalone:
                self.is_standalone = True
                self.service.warn_of_standalone(link.heard["standalone"])
            with link.busy():  # delays SIGTERM and SIGINT, and sets `busy_since`
                return own_tick()
        pause = 1 if self.term is None else min(self.next_tick - time.monotonic(), 1)
        if "term" in link.heard:
            with link.busy():
                self.begin(scheduler, link.heard.pop("term"))
        elif not link.is_open:
            logger.error("beat: The messenger has ended. Starting another...")
            self.link = self.term = None
            time.sleep(1)
        elif pause > 0:
            link.serve(pause)  # waits for the messenger's next message
        else:
            with link.busy():
                self.lead(scheduler, own_tick)
        return 0  # the pause before the next tick; this one has waited already

    def connect(self, scheduler: Any) -> Link:
        # Only instances with the same `version` compete for a lease: they have the same entries, or the same database.
        version = version_of(self.service.app) if has_own_store(scheduler) else database_of(scheduler)
        link: Link = self.service.connect("leased", **{"class": qualname(scheduler), "version": version})
        self.link = link
        return link

    def begin(self, scheduler: Any, term: tuple[int, list[tuple[str, int]]] | None) -> None:
        """Begins or ends a term. It replaces a scheduler that is discarded, or whose store others have changed."""
        self.term, self.next_tick = None, 0.0
        if term is None or self.link is None:
            return
        self.term, last_runs = term[0], dict(term[1])
        # It is behind if the broker has a run from after `current_at`. Without any last runs, `STALE` decides.
        is_behind = max(last_runs.values(), default=now() - STALE * entries.SECOND) > self.current_at
        if not self.current_at or (is_behind and not has_own_store(scheduler)):
            scheduler = self.replace(scheduler)
        for name, entry in scheduler.schedule.items():
            if (last_run := last_runs.get(entries.text(name))) is not None:
                with suppress(AttributeError, OverflowError, TypeError):  # the class has another kind of time
                    entry.last_run_at = max(entry.last_run_at, entries.on_clock_of(entry, last_run))
        # `None` makes Celery rebuild its heap from the new times. An empty heap means that django-celery-beat is
        # about to rebuild it anyway, and a second rebuild would repeat a run.
        if getattr(scheduler, "_heap", None):
            scheduler._heap = None
        if not isinstance(scheduler, beat.PersistentScheduler):
            scheduler.sync_every_tasks = 1  # the class stores its state after each run
        if not self.link.heard.get("publishes"):
            vars(scheduler)["producer"] = capturing(scheduler, self.send)  # it passes its messages to `send`

    def replace(self, scheduler: Any) -> Any:
        """A new scheduler reads what other instances have stored meanwhile."""
        discard(scheduler)
        with suppress(Exception):
            scheduler.close()
        self.service.app.conf.beat_schedule.update({name: copy(fields) for name, fields in self.configured.items()})
        self.service.scheduler = self.new_scheduler()
        signals.beat_init.send(sender=self.service)
        if self.service.embedding:  # `worker -B`
            signals.beat_embedded_init.send(sender=self.service)
        return self.service.scheduler

    def lead(self, scheduler: Any, own_tick: Callable[[], Any]) -> None:
        """Runs one tick of the scheduler's own class, once the messenger has confirmed that the term still lasts."""
        try:
            self.request("confirm")
            pause = own_tick()
        except LeaseLost:
            self.term = None
            return
        self.next_tick = time.monotonic() + (pause or 0)
        if pause and scheduler.should_sync():  # as in Celery's `Service.start`
            scheduler._do_sync()

    def apply_entry(self, own: Callable[..., Any], entry: Any, *args: Any, **kwargs: Any) -> Any:
        if self.is_standalone:
            return own(entry, *args, **kwargs)
        self.run, self.is_recorded = (entries.text(entry.name), entries.overdue(entry)), False
        with without_waiting_for_results(self.service.app):
            result = own(entry, *args, **kwargs)
        if not self.is_recorded:
            self.send()  # without messages, it only records the run
        return result

    def send(self, *messages: Message) -> None:
        self.is_recorded = True
        try:
            start = time.monotonic()
            self.request("send", *self.run, list(messages))
            if time.monotonic() - start > 1:  # another instance may lead by now, and have stored later runs
                self.request("confirm")
        except LeaseLost:
            # The scheduler has already marked this run as done, and must not store that, since it may not be sent.
            discard(self.service.scheduler)
            self.current_at = 0
            raise
        self.current_at = now()

    def request(self, kind: str, *arguments: Any) -> None:
        link = self.link
        if link is None or self.term is None:
            raise LeaseLost
        link.send((kind, self.term, *arguments))
        while link.is_open and "outcome" not in link.heard:
            link.serve(1)
        refusal = link.heard.pop("outcome", ("lost", ""))
        if refusal is not None:
            raise LeaseLost() if refusal[0] == "lost" else ConnectionError(refusal[1])

    def before_close(self) -> None:
        """Keeps the scheduler from storing its state, unless it leads and is between two runs."""
        is_interrupted = self.link is not None and self.link.busy_since is not None
        if (self.term is None or is_interrupted) and not self.is_standalone:
            discard(self.service.scheduler)


def now() -> int:
    return time.time_ns() // 1000


def has_own_store(scheduler: Any) -> bool:
    """Whether it keeps its entries in a file or in memory, where no other instance changes them."""
    return isinstance(scheduler, beat.PersistentScheduler) or type(scheduler).sync is beat.Scheduler.sync


def version_of(app: Any) -> str:
    """A digest of `beat_schedule`. It omits the entries that a class adds, which may change at any moment."""
    described = {}
    for name, fields in app.conf.beat_schedule.items():
        with suppress(Exception):  # an invalid entry counts as absent
            described[name] = entries.describe(beat.ScheduleEntry(**dict(fields, name=name, app=app)))
    return entries.digest(described)


def database_of(scheduler: Any) -> str:
    """The name of django-celery-beat's database. Its host does not count: instances may reach it in different ways."""
    with suppress(AttributeError, ImportError):
        alias = scheduler.Model.objects.db
        from django.db import connections

        return str(connections[alias].settings_dict["NAME"])
    return ""


def discard(scheduler: Any) -> None:
    """Keeps a scheduler from storing anything: now, when it is closed, and at the exit of the process."""
    scheduler.sync = lambda: None
    with suppress(AttributeError):
        scheduler._finalize.cancel()
    if isinstance(scheduler, beat.PersistentScheduler) and scheduler._store is not None:
        scheduler._store.writeback = False


def tolerate_broken_entries(scheduler: Any) -> None:
    """Before Celery 5.7, an entry whose next run cannot be calculated ends the scheduler."""
    cls, pause = getattr(scheduler, "Entry", None), scheduler.max_interval
    if cls is None or getattr(own := cls.is_due, "is_tolerant", False):
        return

    @wraps(own)
    def is_due(entry: Any) -> Any:
        try:
            return own(entry)
        except Exception as error:
            logger.error("beat: Cannot calculate the next run of %r: %r", entry.name, error)
            return False, pause

    vars(is_due)["is_tolerant"] = True
    cls.is_due = is_due
