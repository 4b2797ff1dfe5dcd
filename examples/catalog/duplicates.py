"""The caller: `python duplicates.py [NAMES]` searches eight shelves with so many names each."""

import sys
import time

import django
from catalog.tasks import load, report, similar
from celery import chord

django.setup()
count, start = int(sys.argv[1]) if sys.argv[1:] else 300, time.monotonic()
found = chord([load.s(shelf, count) | similar.s(2) for shelf in range(8)], report.s()).delay().get(interval=0.05)
print(f"{found} duplicates in {time.monotonic() - start:.1f} s")
