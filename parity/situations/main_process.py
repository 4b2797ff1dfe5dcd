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

from parity.bodies import FILES, LONG, Body, is_known, returns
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
    if os.getpid() != os.getsid(0):  # it would never acknowledge a task whose start it has not heard of
        is_known(task)
    os.kill(os.getsid(0), signal.SIGTERM)
    time.sleep(2)
    return "sees the receiver's variable" if SHARED.get("is_leaving") else "does not see the receiver's variable"


def in_pool(pool: str) -> Iterator[Situation]:
    compared = COMPARED.get(pool, pool)
    worker = Worker(
        f"main {pool}",
        ["-P", compared],
        concurrency=2,
        own_options=["-P", pool],
        has_all_events=compared != "threads",
        at_import=at_import,
    )
    note = f"Compared with Celery's pool {compared}." if pool in COMPARED else ""

    def situation(title: str, body: Body, **fields: Any) -> Situation:
        return Situation(f"{pool}: {title}", "worker_pool", worker, body, end="stored", note=note, **fields)

    yield situation("the process of a task", names_its_process, shows=["result"])
    yield situation("a thread that the import has started", finds_thread, shows=["result"])
    yield situation("a variable that `worker_ready` sets", finds_variable, shows=["result"])
    yield situation("a task terminates a program", ends_program, shows=["result"])
    if compared in ("solo", "threads"):
        yield situation("a task spawns a Python process", spawns_process, shows=["result"])
    unwanted = [{"task_id": "unwanted"}]
    yield situation("`worker_ready` adds a waiting task to `state.revoked`", returns, calls=unwanted, when="before")
    yield situation("a task sends SIGTERM to the main process", ends_worker, when="after", shows=["result"])


POOLS = ("prefork", "solo", "threads", "gevent", "eventlet", *COMPARED)
SITUATIONS = [situation for pool in POOLS for situation in in_pool(pool)]
