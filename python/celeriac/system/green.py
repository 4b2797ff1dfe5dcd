"""What differs between gevent and eventlet. Each library is imported when its class is first used."""

from __future__ import annotations

import os
import warnings
from collections.abc import Callable
from typing import Any


class Gevent:
    """The operations on gevent's event loop, which it calls the hub."""

    def __init__(self) -> None:
        import gevent.monkey
        import gevent.select
        import gevent.signal
        import gevent.socket

        self.gevent = gevent
        self.select, self.spawn = gevent.select.select, gevent.spawn

    def patch(self) -> None:
        self.gevent.monkey.patch_all()

    def drop_hub(self) -> None:
        """After a fork: the greenlets that the app has started never run in this process."""
        self.gevent.reinit()
        self.gevent.get_hub().destroy(destroy_loop=True)

    def wait_readable(self, fd: int) -> None:
        self.gevent.socket.wait_read(fd)

    def call_in_hub(self, function: Callable[..., None], *args: Any) -> None:
        self.gevent.get_hub().loop.run_callback(function, *args)


class Eventlet:
    """The same operations for eventlet."""

    def __init__(self) -> None:
        import eventlet.debug
        import eventlet.green.select
        import eventlet.hubs

        self.eventlet = eventlet
        self.select, self.spawn = eventlet.green.select.select, eventlet.spawn

    def patch(self) -> None:
        self.eventlet.monkey_patch()
        # The warning is about a hub that two processes share, which `drop_hub` prevents.
        warnings.filterwarnings("ignore", r"Using fork\(\) is a bad idea")
        if seconds := float(os.environ.get("EVENTLET_NOBLOCK", 0)):
            self.eventlet.debug.hub_blocking_detection(seconds, seconds)

    def drop_hub(self) -> None:
        self.eventlet.hubs.use_hub()

    def wait_readable(self, fd: int) -> None:
        self.eventlet.hubs.trampoline(fd, read=True)

    def call_in_hub(self, function: Callable[..., None], *args: Any) -> None:
        self.eventlet.hubs.get_hub().schedule_call_global(0, function, *args)


#: The libraries by the names of their pools.
LIBRARIES: dict[str, type[Gevent | Eventlet]] = {"gevent": Gevent, "eventlet": Eventlet}


def share_event_loop(hub: Any, pool: str) -> None:
    """Lets greenlets run while kombu's event loop waits, also if the program has applied no patches."""
    from kombu.utils import eventio

    eventio._selectf = LIBRARIES[pool]().select
    hub.poller = eventio._select()


def leave_greenlets(pool: str) -> None:
    """Drops the greenlets in a forked helper, such as beat. They survive a fork, but belong to the main process."""
    from kombu.utils.compat import detect_environment

    # An app may apply the patches itself, whatever its pool is.
    if library := LIBRARIES.get(pool) or LIBRARIES.get(detect_environment()):
        library().drop_hub()
