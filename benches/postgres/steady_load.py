"""Sends tasks at an even pace, and prints how many should have run: steady_load.py TASKS_A_SECOND SECONDS"""

import random
import sys
import time

from tally import ORDER
from with_celeriac import task

#: One in so many tasks has a countdown, and one in so many is revoked during its countdown.
DELAYED, REVOKED = 10, 1000
LONGEST_COUNTDOWN = 60


def main(rate: int, seconds: int) -> None:
    dice, start, revoked = random.Random(0), time.monotonic(), 0
    for number in range(rate * seconds):
        time.sleep(max(0, start + number / rate - time.monotonic()))
        if number % REVOKED == 0:
            task.apply_async([ORDER, 0], countdown=LONGEST_COUNTDOWN).revoke()
            revoked += 1
        elif number % DELAYED == 0:
            # The last countdowns end with the load.
            task.apply_async([ORDER, 0], countdown=dice.uniform(0, min(LONGEST_COUNTDOWN, seconds - number / rate)))
        else:
            task.delay(ORDER, 0)
    print(rate * seconds - revoked)


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
