"""Sends tasks at an even pace, and prints how many should have run: steady_load.py TASKS_A_SECOND SECONDS"""

import random
import sys
import time

from tally import ORDER
from with_celeriac import task

#: One in so many tasks has a countdown, and one in so many is revoked during its countdown.
DELAYED, REVOKED = 10, 1000
#: In seconds.
LONGEST_COUNTDOWN, LONGEST_LAG = 60, 1


def main(rate: int, seconds: int) -> None:
    dice, due = random.Random(0), time.monotonic()
    end, sent, revoked = due + seconds, 0, 0
    while (now := time.monotonic()) < end:
        time.sleep(max(0, due - now))
        # A slow disk lowers the rate. A burst afterwards would look like growth.
        due = max(due, now - LONGEST_LAG) + 1 / rate
        if sent % REVOKED == 0:
            task.apply_async([ORDER, 0], countdown=LONGEST_COUNTDOWN).revoke()
            revoked += 1
        elif sent % DELAYED == 0:
            # The last countdowns end with the load.
            task.apply_async([ORDER, 0], countdown=dice.uniform(0, min(LONGEST_COUNTDOWN, end - now)))
        else:
            task.delay(ORDER, 0)
        sent += 1
    print(sent - revoked)


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
