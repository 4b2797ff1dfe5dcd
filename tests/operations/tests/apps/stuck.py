"""Tasks that do not end by themselves, for the tests of `inspect stacks`."""

import asyncio
import ctypes
import gc
import os
import threading
import time
from types import SimpleNamespace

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


def count_down(depth):
    return depth and count_down(depth - 1) + sum(number for number in range(3))


@app.task
def compete():
    """Its threads take turns with the GIL, and change their frames all the time."""

    def spin():
        while not is_released.is_set():
            count_down(200)

    is_released = threading.Event()
    for _ in range(64):
        threading.Thread(target=spin).start()
    wait_for_lock()
    is_released.set()


@app.task
def count_threads():
    note("threads", len(os.listdir("/proc/self/task")))


@app.task
def litter():
    """Each collection frees a `threading.local`, which takes the lock that `sys._current_frames` holds."""

    def leave_garbage(*_):
        cycle = SimpleNamespace(local=threading.local())
        cycle.itself, cycle.local.value = cycle, 1

    gc.callbacks.append(leave_garbage)
    gc.set_threshold(1)
    wait_for_lock()
    gc.set_threshold(700)
