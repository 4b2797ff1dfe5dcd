"""What happens to a worker."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from parity.situation import Step

if TYPE_CHECKING:
    from parity.site import Site

#: Seconds that a worker has to answer a command.
ANSWER = 20


def sends(name: str) -> Step:
    """The worker's main process gets a signal."""
    return lambda site: site.signal(name)


def logs(text: str) -> Step:
    """The worker is waited for until it has written this."""
    return lambda site: waits(site, repr(text), lambda: text in site.log() or site.has_ended())


def passes(seconds: float) -> Step:
    """Time goes by that tasks are to wait or expire in."""
    return lambda site: time.sleep(seconds)


def ends(site: Site) -> None:
    site.ends()


def starts(site: Site) -> None:
    site.start()


def is_killed(site: Site) -> None:
    """The machine is gone with all processes of the worker."""
    site.kill()
    site.ends()


def records_tasks(site: Site) -> None:
    """celeriac has written the task of each process to its recovery log, which it says at the level debug."""
    count = site.worker.concurrency if site.kind == "celeriac" else 0
    waits(site, "its records", lambda: site.log().count("is recorded") >= count)


def lets_tasks_end(site: Site) -> None:
    """Tasks that wait may end."""
    (site.files / "go").touch()


def cuts(site: Site) -> None:
    """All connections to the broker are lost, and can be made again."""
    site.wire.cut()


def revokes(situation: str = "", **options: Any) -> Step:
    """The tasks of one situation, or all of the worker's, are revoked by remote control."""

    def step(site: Site) -> None:
        tasks = [
            task for name, own in site.tasks.items() if name.split(".")[1] == situation or not situation for task in own
        ]
        assert tasks, situation
        site.app.control.revoke(tasks, reply=True, timeout=ANSWER, limit=1, **options)

    return step


def commands(name: str, **arguments: Any) -> Step:
    """The worker gets another command of remote control, and answers."""
    return lambda site: void(site.app.control.broadcast(name, arguments=arguments, reply=True, timeout=ANSWER, limit=1))


def ends_first_tasks(site: Site) -> None:
    """The first task of each situation has ended."""
    waits(site, "their ends", lambda: all(site.runs(tasks[0], "ends") for tasks in site.tasks.values()))


def gets_tasks_again(site: Site) -> None:
    """The worker is connected again, and the broker has delivered what was not acknowledged."""
    waits(site, "a redelivery", lambda: any(entry.what == "redelivered" for entry in list(site.wire.entries)))


def stalls(site: Site) -> None:
    """Nothing gets through, and no connection breaks."""
    site.wire.is_stalled = True


def flows(site: Site) -> None:
    site.wire.is_stalled = False


def loses_broker(site: Site) -> None:
    """All connections are lost, and none can be made."""
    site.wire.is_cut = True
    site.wire.cut()


def finds_broker(site: Site) -> None:
    site.wire.is_cut = False


def declares(queue: str, **arguments: Any) -> Step:
    """Somebody else has declared a queue."""
    body = {"durable": True, "arguments": {name.replace("_", "-"): value for name, value in arguments.items()}}
    return lambda site: void(site.servers.broker.ask("PUT", f"queues/{site.name}/{queue}", body))


def deletes(queue: str) -> Step:
    """Somebody deletes a queue, with what is in it."""
    return lambda site: void(site.servers.broker.ask("DELETE", f"queues/{site.name}/{queue}"))


def consumes(queue: str, is_consumed: bool = True) -> Step:
    """The worker is waited for until it consumes a queue, or does not any more."""

    def is_there(site: Site) -> bool:
        consumers = site.servers.broker.ask("GET", f"consumers/{site.name}")
        return queue in [consumer["queue"]["name"] for consumer in consumers]

    what = f"{'a' if is_consumed else 'no'} consumer of {queue}"
    return lambda site: waits(site, what, lambda: is_there(site) == is_consumed)


def is_told_to_shut_down(site: Site) -> None:
    """By remote control, which has no answer to that."""
    site.app.control.shutdown()


def waits(site: Site, what: str, condition: Callable[[], Any]) -> None:
    """What was to happen has not, if this takes too long: then nothing can be compared."""
    if not site.until(condition):
        raise TimeoutError(f"{site.kind}: {site.worker.name}: waited in vain for {what}\n{site.log()}")


def void(_: object) -> None:
    """For functions whose answer does not matter."""
