"""What tasks share with the process that has imported the app, in every pool."""

from __future__ import annotations

import math
import multiprocessing
import os
import signal
import subprocess
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from typing import Any

from celery import Celery, signals
from celery.worker import state

from parity.bodies import FILES, LONG, is_known, returns
from parity.situation import Situation, Worker

#: What the import and the receivers leave for tasks.
SHARED: dict[str, Any] = {}
#: The pools that only celeriac has, each with the one of Celery that it is compared with.
COMPARED = {"asyncio": "threads", "spawn": "prefork"}


def at_import(app: Celery) -> None:
    if os.getpid() != os.getsid(0):  # a spawned child imports the app again
        return
    SHARED["thread"] = threading.Thread(target=threading.Event().wait, daemon=True)
    SHARED["thread"].start()

    def on_ready(**_: Any) -> None:
        (FILES / "ready-in").write_text(str(os.getpid()))
        SHARED["is_ready"] = True
        state.revoked.add(f"{FILES.name}-unwanted")

    signals.worker_ready.connect(on_ready, weak=False)
    signals.worker_shutting_down.connect(lambda **_: SHARED.update(is_leaving=True), weak=False)


def names_its_process(task: Any) -> str:
    """The worker leads its session."""
    started = os.getsid(0)
    where = {os.getpid(): "the started process", os.getppid(): "its child"}.get(started, "another process")
    has_receivers = (FILES / "ready-in").read_text() == str(started)
    return f"{where}; receivers run in {'the started process' if has_receivers else 'another one'}"


def finds_thread(task: Any) -> str:
    return "it runs" if "thread" in SHARED and SHARED["thread"].is_alive() else "it is not there"


def finds_variable(task: Any) -> str:
    return "set" if SHARED.get("is_ready") else "not set"


def ends_program(task: Any) -> int:
    with subprocess.Popen(["sleep", str(LONG)]) as program:
        program.terminate()
        return program.wait()


def spawns_process(task: Any) -> int:
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        return pool.submit(math.factorial, 4).result(LONG)


def ends_worker(task: Any) -> str:
    """Celery's prefork pool hangs in its shutdown if the task ends at once."""
    os.kill(os.getsid(0), signal.SIGTERM)
    time.sleep(2)
    return "sees the receiver's variable" if SHARED.get("is_leaving") else "does not see the receiver's variable"


def ends_worker_when_known(task: Any) -> str:
    is_known(task)
    return ends_worker(task)


def in_pool(pool: str) -> Iterator[Situation]:
    options = ["-P", COMPARED.get(pool, pool)]
    worker = Worker(f"main {pool}", options, own_options=["-P", pool], concurrency=2, at_import=at_import)
    bodies = {
        "the process of a task": names_its_process,
        "a thread that the import has started": finds_thread,
        "a variable that `worker_ready` sets": finds_variable,
        "a task terminates a program": ends_program,
    }
    if pool in ("solo", "threads", "asyncio"):
        bodies["a task spawns a Python process"] = spawns_process
    note = f"Compared with Celery's pool {COMPARED[pool]}." if pool in COMPARED else ""
    for title, body in bodies.items():
        yield Situation(f"{pool}: {title}", "worker_pool", worker, body, shows=["result"], note=note)
    title = f"{pool}: `worker_ready` adds a waiting task to `state.revoked`"
    yield Situation(title, "worker_pool", worker, returns, calls=[{"task_id": "unwanted"}], when="before", note=note)
    # Celery's pool solo sends no event while a task runs.
    body = ends_worker if pool == "solo" else ends_worker_when_known
    title = f"{pool}: a task sends SIGTERM to the main process"
    yield Situation(title, "worker_shutting_down", worker, body, when="after", shows=["result"], note=note)


POOLS = ("prefork", "solo", "threads", "gevent", "eventlet", *COMPARED)
SITUATIONS = [situation for pool in POOLS for situation in in_pool(pool)]
