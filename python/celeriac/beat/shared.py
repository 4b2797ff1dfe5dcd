"""Replaces Celery's own scheduler classes. The messenger decides what is due, and this class builds the messages.

`link.heard` keeps the messenger's last message of each kind: `last_runs` to save, `stopped` with the final last runs,
`standalone` with the reason why it cannot schedule, and `publishes` if this class has to send the tasks itself.
"""

from __future__ import annotations

import operator
import time
from contextlib import suppress
from typing import Any

from celery import beat
from celery.beat import logger
from kombu.exceptions import OperationalError

from ..client.deployment import queue_of
from ..client.link import Link
from . import entries, schedule_file
from .producer import Message, capturing, without_waiting_for_results

#: Seconds between two checks whether the app has added or removed entries.
CHECK_INTERVAL = 5


class SharedScheduler(beat.Scheduler):
    def __init__(self, service: Any, filename: str | None, **options: Any) -> None:
        self.service = service
        self.schedule_filename = filename
        self.link: Link | None = None
        #: The errors of the entries that Celery's class refuses, by their names.
        self.invalid: dict[Any, str] = {}
        #: The names and the entries that the messenger knows. It refers to them by their index.
        self.names: list[Any] = []
        self.entries: list[Any] = []
        self.next_check = 0.0
        #: What the run that is being prepared has published, and raised.
        self.captured: list[Message] = []
        self.error: BaseException | None = None
        super().__init__(**options)
        self.capturing = capturing(self, self.captured.append)  # a producer that collects instead of sending

    def setup_schedule(self) -> None:
        for name, fields in self.app.conf.beat_schedule.items():
            try:
                self.schedule[name] = self.Entry(**dict(fields, name=name, app=self.app))
            except Exception as error:
                self.invalid[name] = repr(error)
        if self.schedule_filename:  # without a file, Celery's `Scheduler` ends up without these entries too
            self.install_default_entries(self.schedule)

    def tick(self) -> float:
        """Serves the messenger for at most a second. The first tick starts it, after the receivers of `beat_init`."""
        if self.link is None or self.has_changed():
            self.link = self.connect()
        if "last_runs" in self.link.heard:
            with self.link.busy():  # delays SIGTERM and SIGINT
                self.save(self.link.heard.pop("last_runs"))
        if "standalone" in self.link.heard:
            self.run_standalone(self.link.heard["standalone"])
        elif self.link.is_open:
            self.link.serve(1)
        else:
            logger.error("beat: The messenger has ended. Starting another...")
            time.sleep(1)
            self.link = None
        return 0

    def has_changed(self) -> bool:
        if time.monotonic() < self.next_check:
            return False
        self.next_check = time.monotonic() + CHECK_INTERVAL
        current = list(self.schedule.values())
        return len(current) != len(self.entries) or not all(map(operator.is_, current, self.entries))

    def connect(self) -> Link:
        if self.link is not None:
            self.link.close()
        schedule, last_runs = dict(self.schedule), schedule_file.read(self.schedule_filename)
        self.names, self.entries = list(schedule), list(schedule.values())
        described = [self.describe(name, entry, last_runs.get(name, ())) for name, entry in schedule.items()]
        described += [invalid(name, error) for name, error in self.invalid.items()]
        link: Link = self.service.connect("shared", entries=described, beat_max_loop_interval=float(self.max_interval))
        # For a custom schedule, the messenger asks `is_due` with the entry's index and the time of its last run.
        link.answers.update(prepare=self.prepare, is_due=lambda asked: entries.is_due(self.entries[asked[0]], asked[1]))
        return link

    def describe(self, name: Any, entry: Any, last_run: tuple[int, ...]) -> tuple[Any, ...]:
        """An entry for the messenger. `last_run` is the time and the number of runs in Celery's file, or empty."""
        try:
            given = dict(self.app.conf.beat_schedule.get(name, ())).get("last_run_at")
            start = given and entries.micros(given)
            if last_run and last_run[1] == 0:  # without a run, the time is only that of the entry's creation
                start, last_run = last_run[0], ()
            # The route's digest tells apart deployments with equal entries. Commands select entries by the queue.
            destination = entries.destination(entry), queue_of(self.app, vars(entry))
            return (entries.text(name), *entries.describe(entry), *destination, start, *last_run)
        except Exception as error:
            return invalid(name, repr(error))

    def prepare(self, runs: list[tuple[int, str]]) -> list[tuple[str, Any]]:
        with without_waiting_for_results(self.app):
            return [self.prepare_run(self.entries[number], task_id) for number, task_id in runs]

    def prepare_run(self, entry: Any, task_id: str) -> tuple[str, Any]:
        """Returns `ready` with the messages, or `postponed` or `failed` with the error. Tracing wraps `apply_entry`."""
        self.captured.clear()
        self.error = None
        options, entry.options = entry.options, {"task_id": task_id, **entry.options}
        try:
            self.apply_entry(entry, producer=self.own_producer() if self.publishes() else self.capturing)
        except Exception as error:
            self.error = error
        finally:
            entry.options = options
        if self.error is None:
            return "ready", list(self.captured)
        return "postponed" if isinstance(self.error, OperationalError) else "failed", repr(self.error)

    def publishes(self) -> bool:
        """Whether the tasks go to another broker than the one that keeps the schedule."""
        return bool(self.service.link.heard.get("publishes"))

    def own_producer(self) -> Any:
        """A producer that fails at once without a broker, unlike Celery's. The messenger then tries the run again."""
        return self.Producer(self.connection, auto_declare=False)

    def apply_async(self, *args: Any, **kwargs: Any) -> Any:
        try:
            return super().apply_async(*args, **kwargs)
        except beat.SchedulingError as error:
            self.error = error.__context__ or error
            raise

    def run_standalone(self, reason: str) -> None:
        """Hands the service over to Celery's scheduler, with the entries as they are now."""
        self.service.warn_of_standalone(reason)
        scheduler = self.service.scheduler = self.service.celerys_scheduler(self.link)
        for name in set(scheduler.schedule) - set(self.schedule):
            del scheduler.schedule[name]
        for name, entry in self.schedule.items():
            scheduler.schedule.setdefault(name, entry).update(entry)

    def close(self) -> None:
        link, self.link = self.link, None
        if link is not None:
            link.close()
            if last_runs := link.heard.get("stopped"):
                self.save(last_runs)
        super().close()

    def save(self, last_runs: list[tuple[str, int, int]]) -> None:
        """Writes Celery's file. An instance that does not lead knows no runs, and only touches a file that exists."""
        if not self.schedule_filename or (not last_runs and schedule_file.touch(self.schedule_filename)):
            return
        known, stored = {name: (time, count) for name, time, count in last_runs}, {}
        for name, entry in zip(self.names, self.entries):
            with suppress(Exception):  # the entry is invalid
                if last_run := known.get(entries.text(name)):
                    entry.last_run_at, entry.total_run_count = entries.on_clock_of(entry, last_run[0]), last_run[1]
                stored[name] = entry
        schedule_file.write(self.schedule_filename, self.app, stored)


def invalid(name: Any, error: str) -> tuple[str, ...]:
    """Describes an entry that cannot run, in the form of `describe`: no task, no details, and the error as schedule."""
    return entries.text(name), "", "", "broken", entries.text(error)
