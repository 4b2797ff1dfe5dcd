"""Sends chords that have one part for now, and one for tomorrow: waiting_chords.py COUNT"""

import sys

from celery import chord
from tally import ORDER
from with_celeriac import task

if __name__ == "__main__":
    step = task.si(ORDER, 0)
    for _ in range(int(sys.argv[1])):
        chord([step.clone(), step.clone().set(countdown=86_400)], step.clone()).delay()
