"""Tasks that do not end by themselves, for the tests of `inspect stacks`."""

import asyncio
import ctypes
import os
import time

from celery import Celery
from celery.worker.request import Request

app = Celery("proj")


class OwnRequest(Request):
    """With it, Celery's own pool runs the tasks."""


if "OWN_REQUEST" in os.environ:
    app.Task.Request = OwnRequest


def note(name, word=""):
    with open(f"{name}.notes", "a") as notes:
        notes.write(f"{word}\n")


def wait_for_lock():
    password = "s3" + "cret"
    note("started")
    while not os.path.exists("stuck"):
        time.sleep(0.02)
    return password


@app.task
def charge():
    wait_for_lock()


@app.task
def refund():
    wait_for_lock()


async def await_lock():
    note("started")
    while not os.path.exists("stuck"):
        await asyncio.sleep(0.02)


@app.task
async def charge_async():
    await await_lock()


@app.task
async def refund_async():
    await await_lock()


@app.task
def in_c(keeps_gil):
    """Blocks in a system call until the pipe has a writer. Unlike Python, C does not repeat it after a signal."""
    libc = (ctypes.PyDLL if keeps_gil else ctypes.CDLL)(None)
    os.mkfifo("pipe")
    note("started")
    descriptor = libc.open(b"pipe", os.O_RDONLY)
    note("opened", descriptor >= 0)
