"""Builds, runs and reads workflows that are described as JSON.

It is the Python half of `tests/operations/tests/redis/canvas.rs`, where `Node` explains the description.
"""

from __future__ import annotations

import json
import logging
import math
import os
from functools import partialmethod
from typing import Any

from celery import Celery, chain, chord, group, signals
from celery.result import AsyncResult, GroupResult, result_from_tuple

app = Celery("canvas_app", broker=os.environ["BROKER"], backend=os.environ["BACKEND"])
# The only worker is blocked while it waits for a result that a chord lacks, so that never comes.
app.conf.result_chord_join_timeout = 0.2
# No worker dies here, so the copies of unacknowledged messages would only cost time.
app.conf.broker_transport_options = {"ack_emulation": False}
for name in "celery.app.trace", "celery.worker.strategy":
    logging.getLogger(name).setLevel(logging.WARNING)
started = 0


@app.task(name="step", bind=True, max_retries=2, throws=(ValueError,))
def step(self: Any, *args: Any, node: Any) -> Any:
    node = json.loads(node)
    with open(os.environ["RUNS"], "a") as runs:
        print(json.dumps([node["case"], node["tag"], [] if node["kind"] == "report" else args]), file=runs)
    if self.request.retries < node["retries"]:
        raise self.retry(countdown=0)
    if node["kind"] == "fail":
        raise ValueError("it broke")
    if node["kind"] == "replace":
        return self.replace(build(node["children"][0]))
    operations: Any = {"sum": total, "product": math.prod, "digest": digest, "report": lambda _: None}
    return operations[node["kind"]](list(args))


def total(value: Any) -> Any:
    return sum(map(total, value)) if isinstance(value, list) else value


def digest(value: Any) -> int:
    if not isinstance(value, list):
        return value if isinstance(value, int) else 0
    result = 7
    for item in value:
        result = (result * 31 + digest(item)) * 17 % 1_000_003
    return result


@signals.worker_init.connect
def limit_waits(**_: Any) -> None:
    """Celery waits for groups inside a header without that timeout, and would block the worker forever."""
    AsyncResult.get = partialmethod(AsyncResult.get, timeout=app.conf.result_chord_join_timeout)


@signals.task_prerun.connect
def count(**_: Any) -> None:
    global started
    started += 1


@app.task(name="tasks_started")
def tasks_started() -> int:
    return started


def build(node: Any) -> Any:
    kind, children = node["kind"], node["children"]
    if kind == "chain":
        signature = chain(*map(build, children))
    elif kind == "group":
        signature = group([build(member) for member in children])
    elif kind == "chord":
        signature = chord(*map(build, children))
    else:
        # As a text, the node costs Celery much less time.
        signature = step.signature(node["args"], {"node": json.dumps(node)}, immutable=node["immutable"])
    if node["link"]:
        signature.link(build(node["link"]))
    if node["on_error"]:
        signature.link_error(build(node["on_error"]))
    return signature


def send(path: str) -> None:
    """Starts all workflows, and prints their results as tuples, or the kind of error."""
    with open(path) as file:
        cases = json.load(file)
    sent = []
    for case in cases:
        try:
            sent.append(build(case["workflow"]).apply_async(tuple(case["args"])).as_tuple())
        except Exception as error:
            sent.append(type(error).__name__)
    print(json.dumps(sent))


def wait_until_idle() -> None:
    """The worker runs one task at a time, in order. So nothing is left if nothing ran between two probes."""
    before = None
    while (now := tasks_started.delay().get()) - 1 != before:
        before = now


def read(path: str) -> None:
    """Prints how the workflows have ended. The worker must be idle."""
    with open(path) as file:
        sent = json.load(file)
    ends = [{"refused": one} if isinstance(one, str) else end(result_from_tuple(one, app)) for one in sent]
    print(json.dumps(ends))


def end(result: Any) -> Any:
    """What `get()` would say, without waiting for results that never come."""
    if isinstance(result, GroupResult):
        members = [end(member) for member in result.results]
        failures = [member for member in members if member != "hangs" and "failure" in member]
        if failures:
            return failures[0]
        if "hangs" not in members:
            return {"value": [member["value"] for member in members]}
    elif result.ready():
        return {"value": result.result} if result.successful() else {"failure": type(result.result).__name__}
    earlier = end(result.parent) if result.parent is not None else "hangs"
    return earlier if earlier != "hangs" and "failure" in earlier else "hangs"
