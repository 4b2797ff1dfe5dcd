"""Plays situations, and says what was observed."""

from __future__ import annotations

import json
import re
import time
import uuid
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from kombu import Producer

from parity.app import made
from parity.measures import MEASURES
from parity.site import POLL, Kind, Servers, Site
from parity.situation import Situation

#: So many workers at a time, most of which wait.
ABREAST = 8
#: Seconds. What was late before most likely never comes.
LATE = 5.0
#: The events of a task, in their usual order.
ORDER = ("sent", "received", "started", "rejected", "retried", "cancelled", "revoked", "failed", "succeeded")
#: Fields of events that two workers must agree on.
FACTS = ("name", "args", "kwargs", "retries", "exception", "requeue", "terminated", "signum", "expired")
TIMES = ("does not run", "runs once", "runs twice")


@dataclass
class Observation:
    """What was observed of a situation with one worker."""

    #: Tasks did not get as far as they should before something happened to the worker.
    is_unprepared: bool = False
    #: What the table says.
    words: list[str] = field(default_factory=list)
    #: What is compared besides, and only told where it differs.
    details: dict[str, str] = field(default_factory=dict)


def play_all(situations: Sequence[Situation], servers: Servers) -> dict[Kind, dict[str, Observation]]:
    """What each worker did, by the names of the situations."""
    groups: dict[str, list[Situation]] = {}
    for situation in situations:
        groups.setdefault(situation.worker.name, []).append(situation)
    # Those that something happens to take longest.
    ordered = sorted(groups.values(), key=lambda group: -len(group[0].worker.steps))
    kinds: tuple[Kind, Kind] = ("Celery", "celeriac")
    seen: dict[Kind, dict[str, Observation]] = {kind: {} for kind in kinds}
    with ThreadPoolExecutor(ABREAST) as threads:
        jobs = [(kind, threads.submit(play, kind, group, servers)) for group in ordered for kind in kinds]
        for kind, job in jobs:
            seen[kind].update(job.result())
    return seen


def play(kind: Kind, situations: Sequence[Situation], servers: Servers) -> dict[str, Observation]:
    """What one worker does in all its situations."""
    worker = situations[0].worker
    site = Site(kind, worker, partial(made, worker, situations), servers)
    begun = time.monotonic()
    tasks = site.tasks
    try:
        for step in worker.before:
            step(site)
        for when in ("before", "ready", "after"):
            if when == "ready":
                site.start()
            if when == "after":
                unprepared = wait(site, [(each, each.reach or each.end) for each in situations if each.name in tasks])
                for step in worker.steps:
                    step(site)
            for each in situations:
                if each.when == when:
                    tasks[each.name] = send(site, each)
                    site.sent.update(dict.fromkeys(tasks[each.name], time.monotonic()))
        wait(site, [(each, each.end) for each in situations])
        measured = {each.name: [MEASURES[name](site, tasks[each.name]) for name in each.shows] for each in situations}
        site.signal("SIGTERM")
        site.ends()
        site.wait_for_events()
        left = site.left()
        seen = {each.name: observed(site, each, tasks[each.name], left) for each in situations}
        for name, words in measured.items():
            seen[name].words += words
            seen[name].is_unprepared = bool(worker.steps) and name in unprepared
        return seen
    finally:
        site.close()
        print(f"{kind}: {worker.name}: {time.monotonic() - begun:.0f} s", flush=True)


def wait(site: Site, stages: Sequence[tuple[Situation, str]]) -> set[str]:
    """Until all tasks are as far as that, or it is clear that some do not get there: the names of their situations."""
    pending = [(situation, task, stage) for situation, stage in stages for task in site.tasks[situation.name]]
    missed = set()
    begun = time.monotonic()
    while pending:
        waited = time.monotonic() - begun
        is_over = site.has_ended()
        for each in list(pending):
            situation, task, stage = each
            if site.reached(task, stage):
                pending.remove(each)
            elif is_over or waited > (LATE if task in site.late else situation.patience):
                pending.remove(each)
                site.late.add(task)
                missed.add(situation.name)
                if not situation.intended:
                    print(f"{site.kind}: {situation.area}: {situation.title}: not {stage} in time", flush=True)
        time.sleep(POLL)
    return missed


def send(site: Site, situation: Situation) -> list[str]:
    """The ids of the tasks."""
    if situation.message:
        return [publish(site, situation)]
    task = site.app.tasks[situation.name]
    tasks = []
    for call in situation.calls:
        options = dict(call() if callable(call) else call)
        # An id that a situation chooses is of no other one, and of no other worker.
        options["task_id"] = f"{site.name}-{options['task_id']}" if "task_id" in options else str(uuid.uuid4())
        task.apply_async(**options)
        tasks.append(options["task_id"])
    return list(dict.fromkeys(tasks))


def publish(site: Site, situation: Situation) -> str:
    """Sends what no client would."""
    message, task = situation.message, str(uuid.uuid4())
    assert message
    headers = {"lang": "py", "task": situation.name, "id": task, "root_id": task, "retries": 0, "argsrepr": "()"}
    headers = {name: value for name, value in {**headers, **message.headers}.items() if value is not None}
    body = message.body.replace(b"ID", task.encode()).replace(b"TASK", json.dumps(situation.name).encode())
    with site.app.connection_for_write() as connection, connection.channel() as channel:
        # Who declared it otherwise is part of some situations.
        if "celery" not in [queue["name"] for queue in site.servers.broker.queues(site.name)]:
            site.app.amqp.queues["celery"](channel).declare()
        Producer(channel).publish(
            body,
            exchange="",
            routing_key="celery",
            headers=headers if message.has_headers else None,
            content_type=message.content_type,
            content_encoding=message.content_encoding,
            correlation_id=task,
        )
    return task


def observed(site: Site, situation: Situation, tasks: Sequence[str], left: dict[str, str]) -> Observation:
    """What became of a situation's tasks."""
    seen = Observation()
    summary = either if situation.is_mixed else counted
    outcomes = ["; ".join(outcome(site, task, left)) for task in tasks]
    seen.words.append(f"each {outcomes[0]}" if len(set(outcomes)) == 1 < len(tasks) else summary(outcomes))
    seen.details["result"] = summary(normal(repr(site.result(task)["result"])) for task in tasks)
    if situation.worker.has_all_events:
        seen.details["events"] = summary(story(site.kinds(task)) or "none" for task in tasks)
        seen.details["told of the task"] = summary(told(site.events_of(task)) for task in tasks)
    seen.details["runs that end"] = summary(str(len(site.runs(task, "ends"))) for task in tasks)
    return seen


def counted(texts: Iterable[str]) -> str:
    """Equal texts once, with their number."""
    counts = sorted(Counter(texts).items())
    return " and ".join(f"{count} × {text}" if count > 1 else text for text, count in counts)


def either(texts: Iterable[str]) -> str:
    """Equal texts once."""
    return " or ".join(sorted(set(texts)))


def normal(text: str) -> str:
    """Without what no two runs share."""
    return re.sub(r"Job: \d+", "Job: N", re.sub(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "ID", text))


def story(kinds: Sequence[str]) -> str:
    """How often which event was sent. Their order says little: a run may begin before the end of another is told."""
    counts = Counter(kind.removeprefix("task-") for kind in kinds)
    return ", ".join(
        f"{counts[kind]} × {kind}" if counts[kind] > 1 else kind for kind in sorted(counts, key=ORDER.index)
    )


def told(events: Sequence[Mapping[str, Any]]) -> str:
    """What the events say of the task, but for times and what the result has as well."""
    facts = {name: event[name] for event in events for name in FACTS if event.get(name) not in (None, "")}
    return normal(", ".join(f"{name} {value!r}" for name, value in facts.items()))


def outcome(site: Site, task: str, left: dict[str, str]) -> list[str]:
    """What became of one task, in short words."""
    runs = len(site.runs(task))
    words = [TIMES[runs] if runs < len(TIMES) else f"runs {runs} times"]
    state = site.result(task)["status"]
    if state != "PENDING":
        words.append(state)
    entries = [entry.what for entry in site.wire.of(task)]
    if again := entries.count("redelivered"):
        words.append("redelivered" if again == 1 else f"redelivered {again} times")
    if task in left:
        words.append(
            {"left": "stays in the queue", "rejected": "dead-lettered"}.get(left[task], f"dead-lettered ({left[task]})")
        )
    elif "acknowledged" in entries:
        words.append("acknowledged")
    elif "rejected" in entries:
        words.append("rejected")
    return words
