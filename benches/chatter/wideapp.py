"""An app for a wide pool. As a script it fills most slots, and prints the bytes through Redis of one more task."""

import os
import sys
import time
from pathlib import Path

from celery import Celery
from redis import Redis

BACKGROUND, COUNTED = 950, 100
STARTS, ENDS = Path("starts"), Path("ends")

app = Celery("wideapp", broker=os.environ["BROKER"])
# Otherwise each greenlet makes a backend of its own, which is slow.
app.conf.result_backend_thread_safe = True


@app.task(name="wait")
def wait(seconds: float) -> None:
    mark(STARTS)
    time.sleep(seconds)
    mark(ENDS)


def mark(tally: Path) -> None:
    with tally.open("ab") as file:
        file.write(b"x")


def wait_for(tally: Path, count: int) -> None:
    deadline = time.monotonic() + 120
    while not tally.exists() or tally.stat().st_size < count:
        if time.monotonic() > deadline:
            sys.exit(f"there are fewer than {count} {tally}")
        time.sleep(0.05)


def bytes_so_far(server: Redis) -> int:
    stats = server.info("stats")
    return int(stats["total_net_input_bytes"] + stats["total_net_output_bytes"])


def main() -> None:
    server = Redis.from_url(os.environ["BROKER"])
    for _ in range(BACKGROUND):
        wait.delay(3600)
    wait_for(STARTS, BACKGROUND)
    # What a worker records of these tasks must not count.
    time.sleep(5)
    before = bytes_so_far(server)
    for _ in range(COUNTED):
        wait.delay(1.2)
        time.sleep(0.07)
    wait_for(ENDS, COUNTED)
    print((bytes_so_far(server) - before) / COUNTED)


if __name__ == "__main__":
    main()
