"""Counts the function calls of a process that runs tasks, those of built-in functions too.

It writes their number for a task to the file `CALLS`. The first tasks fill caches, and do not count.
"""

import os
import sys
from pathlib import Path
from types import FrameType
from typing import Any

import tally
from celery import signals

FIRST, LAST = 100, 300
tasks = calls = 0


def profile(frame: FrameType, event: str, _: Any) -> None:
    global tasks, calls
    tasks += event == "call" and frame.f_code is tally.count.__code__
    calls += tasks >= FIRST and event in ("call", "c_call")
    if tasks == LAST:
        sys.setprofile(None)
        Path(os.environ["CALLS"]).write_text(str((calls - 1) / (LAST - FIRST)))


@signals.worker_process_init.connect
def start(**_: Any) -> None:
    sys.setprofile(profile)
