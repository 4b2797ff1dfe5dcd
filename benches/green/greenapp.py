"""The app of `cargo xtask bench green`. As a script it runs one round, and prints the seconds that it took."""

import time
from pathlib import Path

from celery import Celery

TASKS = 1000
DONE = Path("done")

app = Celery("greenapp")
app.conf.broker_transport_options = {"confirm_publish": True}
ends: list[float] = []


@app.task(name="sleep")
def sleep() -> None:
    time.sleep(1)
    ends.append(time.monotonic())
    if len(ends) == TASKS:
        Path("done.part").write_text(str(ends[-1]))
        Path("done.part").rename(DONE)


def main() -> None:
    """Fills a queue first, so that the figure does not include the time to publish."""
    for _ in range(TASKS):
        sleep.apply_async(queue="sleepers")
    began = time.monotonic()
    app.control.add_consumer("sleepers")
    while not DONE.exists():
        time.sleep(0.05)
    print(float(DONE.read_text()) - began)


if __name__ == "__main__":
    main()
