"""Moves the tasks of some queues to another broker: `python -m celeriac.postgres.move APP OLD NEW QUEUE...`.

A task leaves the old broker only when the new one has confirmed it. So a kill loses none, and repeats at most one.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from celery.app.utils import find_app
from celery.contrib.migrate import republish
from kombu.utils.json import loads


def move(app: Any, source: str, target: str, names: list[str]) -> None:
    old = app.connection_for_read(source)
    new = app.connection_for_write(target, transport_options={"confirm_publish": True})
    waiting = on_redis if old.transport.driver_type == "redis" else fetched
    with old, new:
        for name in names:
            queue, count = app.amqp.queues[name], 0
            queue(new).declare()
            for message, remove in waiting(queue(old)):
                message.properties.pop("expiration", None)  # a header has it too, and republish misreads its unit
                republish(new.Producer(), message, exchange="", routing_key=name)
                remove()
                count += 1
            sys.stdout.write(f"{name}: {count} moved\n")


def fetched(queue: Any) -> Iterator[tuple[Any, Callable[[], Any]]]:
    while message := queue.get():
        yield message, message.ack


def on_redis(queue: Any) -> Iterator[tuple[Any, Callable[[], Any]]]:
    """Each message with a function that removes it. kombu's `get` would pop it first, so a kill could lose it."""
    from redis import Redis

    channel = queue.channel
    client = Redis(connection_pool=channel.pool)  # kombu's own adds the prefix only to the commands that it uses
    for step in channel.priority_steps:
        key = f"{channel.global_keyprefix}{queue.name}{f'{channel.sep}{step}' if step else ''}"
        while stored := client.lindex(key, -1):
            yield channel.Message(loads(stored), channel=channel), partial(client.lrem, key, -1, stored)


if __name__ == "__main__":
    if len(sys.argv) < 5:
        sys.exit("Usage: python -m celeriac.postgres.move APP OLD NEW QUEUE...")
    move(find_app(sys.argv[1]), sys.argv[2], sys.argv[3], sys.argv[4:])
