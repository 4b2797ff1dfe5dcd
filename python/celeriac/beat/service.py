"""Celery's beat service with its loop and signals, but with a scheduler that several instances can run together."""

from __future__ import annotations

import os
from typing import Any

from celery import beat
from celery.beat import logger
from celery.utils.imports import load_extension_class_names, symbol_by_name
from kombu.utils.objects import cached_property

from ..client.link import Link
from ..client.shield import shield
from ..compat import installed, private_names
from ..compat.own_settings import own_flag
from . import start
from .leased import Lease
from .shared import SharedScheduler


class Service(beat.Service):
    link: Link | None = None  # the socket to the messenger; `heard` has its last message of each kind
    lease: Lease | None = None
    #: Further fields of the messenger's first message, for `worker -B`.
    embedding: dict[str, Any] = {}
    #: Hidden from the messenger. A scheduler that a program starts often inherits the worker's health port and file.
    workers_variables: tuple[str, ...] = ("CELERIAC_HTTP", "CELERIAC_LIVENESS_FILE")

    @cached_property
    def scheduler(self) -> Any:
        installed.require(private_names.SCHEDULER)
        # Celery's own classes give way to `SharedScheduler`. RedBeat has its own lock. Any other runs under a lease.
        aliases = dict(load_extension_class_names("celery.beat_schedulers"))
        cls = symbol_by_name(self.scheduler_cls, aliases=aliases)
        has_own_lock = any(base.__module__.startswith("redbeat.") for base in getattr(cls, "__mro__", ()))
        if has_own_lock or own_flag(self.app, "celeriac_beat_standalone", False):
            return self.celerys_scheduler(self.connect("standalone"))
        if cls in (beat.PersistentScheduler, beat.Scheduler):
            filename = self.schedule_filename if cls is beat.PersistentScheduler else None
            return SharedScheduler(self, filename, app=self.app, max_interval=self.max_interval)
        self.lease = Lease(self)
        return self.lease.new_scheduler()

    def start(self, embedded_process: bool = False) -> None:
        for name in () if embedded_process else filter(os.environ.get, self.workers_variables):
            logger.warning("beat: Leaving %s to the worker. Only `celeriac beat` has health checks.", name)
        super().start(embedded_process)
        # Celery's loop swallows `SystemExit`, so the exit code that the messenger has sent is raised again.
        if self.link is not None and "exit" in self.link.heard:
            raise SystemExit(self.link.heard["exit"])

    def connect(self, mode: str, **facts: Any) -> Link:
        """Starts a messenger, and stops the one before. `mode` is `shared`, `leased` or `standalone`."""
        if self.link is not None:
            self.link.close()
        shield.install()  # keeps a signal from ending the scheduler while a run is half sent
        self.link = start.messenger({**start.facts(self.app, mode), **self.embedding, **facts}, self.workers_variables)
        self.link.wait_until_started()
        return self.link

    def celerys_scheduler(self, link: Link) -> Any:
        """The scheduler that Celery would run, except that a signal waits for the end of a tick."""
        scheduler = self.get_scheduler()
        scheduler.tick = link.busy()(scheduler.tick)  # `busy` delays SIGTERM and SIGINT
        return scheduler

    def warn_of_standalone(self, reason: str) -> None:
        logger.warning("beat: Running standalone, so start only one instance: %s", reason)

    def sync(self) -> None:
        """Ends the service. Celery calls this in its signal handler, and once more at the end of its loop."""
        try:
            if self.lease is not None:
                self.lease.before_close()
            super().sync()
        finally:
            if self.link is not None:
                self.link.close()
