"""Tasks and probes for a worker whose log or disk stalls, or that decodes a large message."""

import bz2
import os
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from celery import Celery, signals
from kombu import compression

app = Celery("proj")
app.conf.task_serializer = os.environ.get("SERIALIZER", "json")
app.conf.accept_content = ["json", "pickle"]

if "OWN_LOGGING" in os.environ:
    signals.after_setup_logger.connect(lambda **_: None, weak=False)


@app.task(name="tasks.noop")
def noop(*_: Any) -> None:
    pass


def decompress_when_released(data: bytes) -> bytes:
    Path("decompressing.notes").write_text("\n")
    while not Path("decompress").exists():
        time.sleep(0.02)
    return data


compression.register(bytes, decompress_when_released, "application/x-held", aliases=["held"])


def fill(pipe: str) -> None:
    fd = os.open(pipe, os.O_WRONLY | os.O_NONBLOCK)
    with suppress(BlockingIOError):
        while True:
            os.write(fd, b"\n")


def ping() -> None:
    assert app.control.ping(timeout=30, limit=1), "no reply to a ping"


def show_life() -> None:
    """Fails unless the worker sends heartbeats, and answers a command that logs a line."""
    assert app.control.rate_limit("tasks.noop", None, reply=True, timeout=30, limit=1), "no reply to a command"
    with app.connection() as connection:
        beats: list[Any] = []
        events = app.events.Receiver(connection, {"worker-heartbeat": beats.append}).itercapture(None, 30, wakeup=False)
        while len(beats) < 3:
            next(events)
        events.close()
    ping()


def share_of_silence(protocol: int) -> float:
    """The longest wait for a ping, as a part of the time that a large task takes from its queue to its result."""
    app.conf.task_protocol = protocol
    # bzip2 reads several streams as one, which spares compressing all of the text.
    text = bz2.compress(os.urandom(1 << 15).hex().encode() * 8) * 60
    compression.register(
        lambda body: text.join(map(bz2.compress, body.split(b"TEXT"))), bz2.decompress, "application/x-bz2"
    )
    result = noop.apply_async(["TEXT"], compression="bzip2")
    times = [time.monotonic()]
    while not result.ready():
        ping()
        times.append(time.monotonic())
        time.sleep(0.05)
    assert result.successful(), result.result
    return max(after - before for before, after in zip(times, times[1:])) / (times[-1] - times[0])
