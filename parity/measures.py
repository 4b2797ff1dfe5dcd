"""What else is observed of a situation, in short words. They are taken before the worker is asked to end."""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Sequence
from datetime import datetime, timezone

from parity.site import SOON, Site


def acknowledged(site: Site, tasks: Sequence[str]) -> str:
    """Before or after the task has ended."""
    (task,) = tasks
    settled = [entry.at for entry in site.wire.of(task) if entry.what == "acknowledged"]
    ended = [entry["at"] for entry in site.runs(task, "ends")]
    return "when it starts" if settled and (not ended or settled[0] < ended[0]) else "when it has ended"


def order(site: Site, tasks: Sequence[str]) -> str:
    """Which task began first, second, ... by the order in which they were sent."""
    begun = sorted((run["at"], number) for number, task in enumerate(tasks, 1) for run in site.runs(task)[:1])
    return "in the order " + ", ".join(str(number) for _, number in begun)


def spread(site: Site, tasks: Sequence[str]) -> str:
    """Whether tasks begin together."""
    begun = sorted(run["at"] for task in tasks for run in site.runs(task)[:1])
    return "all start together" if not begun or begun[-1] - begun[0] < SOON else "start one after another"


def delay(site: Site, tasks: Sequence[str]) -> str:
    """Whether a task waits from its delivery to its start."""
    (task,) = tasks
    delivered = [entry.at for entry in site.wire.of(task)]
    begun = [run["at"] for run in site.runs(task)]
    if not begun:
        return "is not started yet"
    return "starts at once" if begun[-1] - delivered[0] < SOON else "starts at its time"


def pauses(site: Site, tasks: Sequence[str]) -> str:
    """For how long each retry is to wait."""
    (task,) = tasks
    times = [datetime.fromisoformat(event["eta"]) for event in site.events_of(task) if event.get("eta")]
    ended = [run["at"] for run in site.runs(task, "ends")]
    waits = ", ".join(f"{time.timestamp() - end:.0f}" for time, end in zip(times, ended))
    return f"tried again after {waits} s" if waits else "tried again at once"


def duration(site: Site, tasks: Sequence[str]) -> str:
    """For how long the task ran, the first time."""
    (task,) = tasks
    begun, ended = site.runs(task)[0]["at"], site.runs(task, "ends")[0]["at"]
    return f"runs for {ended - begun:.0f} s"


def eta(site: Site, tasks: Sequence[str]) -> str:
    """When the worker says that it will start the task."""
    (task,) = tasks
    times = [event.get("eta") for event in list(site.events) if event.get("uuid") == task]
    if not times or not times[0]:
        return "waits for nothing"
    return f"waits until {datetime.fromisoformat(times[0]).astimezone(timezone.utc):%H:%M} UTC"


def taken(site: Site, tasks: Sequence[str]) -> str:
    """How many messages the worker had been sent when the first task ended."""
    ended = min((run["at"] for task in tasks for run in site.runs(task, "ends")), default=math.inf)
    count = len({entry.task for task in tasks for entry in site.wire.of(task) if entry.at < ended})
    return f"the worker takes {count} of {len(tasks)} before one ends"


def processes(site: Site, tasks: Sequence[str]) -> str:
    """How many processes ran the tasks."""
    return f"{len({run['pid'] for task in tasks for run in site.runs(task)})} processes"


def exit_code(site: Site, tasks: Sequence[str]) -> str:
    """How the worker ended, the first time."""
    codes = site.exits + [process.poll() for process in site.processes]
    return "the worker goes on" if codes[0] is None else f"the worker ends with exit code {codes[0]}"


def queues(site: Site, tasks: Sequence[str]) -> str:
    """Which queues there are, and of which type."""
    found = [queue for queue in site.servers.broker.queues(site.name) if queue["name"] != "dead"]
    return "queues: " + ", ".join(sorted(f"{queue['name']} ({described(queue)})" for queue in found))


def exchanges(site: Site, tasks: Sequence[str]) -> str:
    """Which exchanges there are for tasks."""
    found = site.servers.broker.ask("GET", f"exchanges/{site.name}")
    hidden = re.compile("^$|amq|dead|celeryev|pidbox|reply|celery_delayed|^celeriac[.]")
    names = sorted(f"{each['name']} ({each['type']})" for each in found if not hidden.search(each["name"]))
    return "exchanges: " + ", ".join(names)


def result(site: Site, tasks: Sequence[str]) -> str:
    """What the tasks returned."""
    return "returns " + ", ".join(str(site.result(task)["result"]) for task in tasks)


def described(queue: dict[str, object]) -> str:
    arguments = queue["arguments"]
    assert isinstance(arguments, dict)
    words = [str(arguments.get("x-queue-type", "classic"))]
    words += [f"{name} {value}" for name, value in arguments.items() if name != "x-queue-type"]
    words += [word for word in ("auto_delete", "exclusive") if queue.get(word)]
    return " ".join(words if queue["durable"] else [*words, "not durable"])


MEASURES: dict[str, Callable[[Site, Sequence[str]], str]] = {
    "acknowledged": acknowledged,
    "order": order,
    "spread": spread,
    "delay": delay,
    "duration": duration,
    "eta": eta,
    "exchanges": exchanges,
    "taken": taken,
    "pauses": pauses,
    "processes": processes,
    "exit code": exit_code,
    "queues": queues,
    "result": result,
}
