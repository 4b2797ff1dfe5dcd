"""What becomes of tasks whose results cannot be stored."""

from __future__ import annotations

import select
import socket
import threading
from contextlib import suppress
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from parity.bodies import Body, raises, returns
from parity.situation import Situation, Worker
from parity.steps import logs

if TYPE_CHECKING:
    from parity.site import Site

SETTING = "result_backend"
LATE: dict[str, Any] = {"acks_late": True}
WAITS = "celeriac waits until the backend is back; Celery gives up, and the result is lost."


def comes_back(site: Site) -> None:
    """The outage lasts longer than Celery's retries: it ends only for a worker that still waits then."""
    if site.kind == "celeriac":
        logs("Cannot write the result")(site)
        listener = socket.socket(socket.AF_UNIX)
        listener.bind(str(site.files / "redis.sock"))
        listener.listen()
        threading.Thread(target=accept, args=(listener, urlsplit(site.servers.backend).port), daemon=True).start()


def accept(listener: socket.socket, port: int) -> None:
    while True:
        ends = listener.accept()[0], socket.create_connection(("127.0.0.1", port))
        threading.Thread(target=relay, args=ends, daemon=True).start()


def relay(one: socket.socket, other: socket.socket) -> None:
    with one, other, suppress(OSError):
        while data := (source := select.select([one, other], [], [])[0][0]).recv(65536):
            (other if source is one else one).sendall(data)


#: Nobody listens there at first. The client, which looks for results, has the real one.
AWAY = Worker(
    "no backend",
    settings={"result_backend_transport_options": {"retry_policy": {"max_retries": 2, "interval_start": 0.1}}},
    environment={"PARITY_BACKEND": "redis+socket:///proc/self/cwd/redis.sock"},
    steps=[comes_back],
)


def away(what: str, body: Body, intended: str = WAITS, **task: object) -> Situation:
    title = f"the result backend is away: {what}"
    return Situation(title, SETTING, AWAY, body, task, end="quiet", reach="sent", intended=intended)


SITUATIONS = [
    away("a task succeeds", returns),
    away("a task with acks_late succeeds", returns, **LATE),
    away("a task fails", raises),
    away("a task with acks_late fails", raises, **LATE),
    away("a task with ignore_result succeeds", returns, intended="", ignore_result=True),
]
