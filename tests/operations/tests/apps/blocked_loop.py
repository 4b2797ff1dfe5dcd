"""Ways to hold up the event loop of the pool asyncio."""

import asyncio
import ctypes
import os
import time
from pathlib import Path

from celery import Celery

app = Celery("proj")
os.path.exists("pipe") or os.mkfifo("pipe")


@app.task(name="blocks")
async def blocks():
    await asyncio.gather(hold())


async def hold():
    while Path("hold").exists():
        time.sleep(0.05)


@app.task(name="holds_gil")
async def holds_gil():
    """Until the pipe has a writer."""
    ctypes.PyDLL(None).open(b"pipe", os.O_RDONLY)
