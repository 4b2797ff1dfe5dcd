"""What the contenders share. Each `with_*.py` takes `install`, `fill COUNT`, `trickle COUNT` or `work SLOTS`."""

import asyncio
import os
import random
import sys
import time
from typing import Any, Protocol

from tally import count

URL = os.environ["BROKER"]
BATCH = 1000


class Contender(Protocol):
    async def install(self) -> None:
        """Creates the tables."""

    async def send(self, sent_at: float) -> None:
        """Sends one task."""

    async def send_batch(self, size: int) -> None:
        """Sends tasks that do not note their waits."""

    async def work(self, slots: int) -> None:
        """Runs tasks until the process is killed."""


def run_task(order: Any, sent_at: float) -> None:
    """The work of every task. One that has a time also appends its wait, in milliseconds, to the file `WAITS`."""
    if sent_at:
        wait = time.monotonic() - sent_at
        with open(os.environ["WAITS"], "a") as waits:
            waits.write(f"{wait * 1e3}\n")
    count()


async def obey(contender: Contender) -> None:
    command, *arguments = sys.argv[1:]
    number = int(arguments[0]) if arguments else 0
    if command == "install":
        await contender.install()
    elif command == "fill":
        for sent in range(0, number, BATCH):
            await contender.send_batch(min(BATCH, number - sent))
    elif command == "trickle":
        # The first one pays for the sender's connection.
        await contender.send(0)
        dice = random.Random(0)
        for _ in range(number):
            # An even pace could match that of a worker's polls.
            await asyncio.sleep(dice.uniform(0.1, 0.3))
            await contender.send(time.monotonic())
    else:
        await contender.work(number)
    # Some pools of connections would keep the process alive.
    os._exit(0)
