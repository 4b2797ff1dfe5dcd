"""Compares which spellings of settings run a task with Celery's worker and with celeriac.

    python proj.py CELERIAC SEED ROUNDS [SETTINGS]

The spellings are generated from Celery's table of settings, by the type of each. A round gives each setting (or that
many of them) another one. Settings are tried in groups, and a group that celeriac does not run is halved until the
cause is found. It is a difference if Celery's worker runs that. The broker is the Redis in `CELERY_BROKER_URL`.

Imported, this is the app, with the spellings in the variable `SPELLINGS`.
"""

import json
import os
import random
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import redis
from celery import Celery
from celery.app.defaults import NAMESPACES, flatten

#: What spellings may use.
NAMES = """
import enum, sys
from collections import OrderedDict
from datetime import timedelta
from decimal import Decimal
from fractions import Fraction
from math import inf
from types import MappingProxyType
member = lambda text: enum.Enum("Names", {"ONE": text}, type=str).ONE
"""
EMPTY = ["None", "''"]
SMALL = ["0", "True", "2.0", "'2'", "-1"]
NUMBERS = [*SMALL, "inf", "sys.maxsize", "10**30", "0.8 * 512", "'200_000'", "Decimal(30)", "Fraction(61, 2)"]
FLAGS = ["0", "1", "'False'", "Decimal(0)", "[]"]

#: These say where the broker is, and the test stays with its own.
ADDRESSES = {f"broker_{name}" for name in ("url", "read_url", "write_url", "transport", "host", "port", "use_ssl")}
#: kombu's options of Redis that the worker acts on, in place of the empty default.
OPTIONS = {
    "priority_steps": ["range(10)", "(0, 5, 5)", "[9, 6, 3, 0]", "range(1000)"],
    "fanout_prefix": [*EMPTY, *FLAGS],
    "fanout_patterns": [*EMPTY, *FLAGS],
    "queue_order_strategy": ["None", "member('sorted')", "'kombu.utils.scheduling:sorted_cycle'"],
    **dict.fromkeys(("visibility_timeout", "unacked_mutex_expire", "unacked_restore_limit"), [*EMPTY, *NUMBERS]),
}

#: How many settings are tried at once.
GROUP = 32
#: How long a worker may take to run the task, in seconds, before that counts as a difference.
PATIENCE = 60
#: The search for causes waits only this many times as long as a worker with the default settings takes.
HASTE = 4


def spellings(name, option):
    """Python expressions for the value of a setting."""
    if name == "worker_concurrency":  # a large number would be that many processes
        return [*EMPTY, *SMALL]
    if option.type in ("int", "float", int) or name == "task_default_priority":
        return [*EMPTY, *NUMBERS, "timedelta(minutes=1)"]
    if name == "task_default_rate_limit":
        return [*EMPTY, *NUMBERS, "'1_000/m'", "'inf/s'", "'10/'"]
    if name == "event_serializer":
        return [*EMPTY, "'pickle'", "'yaml'", "member('json')"]
    if option.type == "bool":
        return [*EMPTY, *FLAGS]
    default = option.default
    kinds = {str: ["member"], dict: ["OrderedDict", "MappingProxyType"], tuple: ["list", "frozenset"]}
    return [*EMPTY, *(f"{kind}({default!r})" for kind in kinds.get(type(default), ()))]


def table():
    found = {name: spellings(name, option) for name, option in flatten(NAMESPACES) if name not in ADDRESSES}
    return {**found, **{f"broker_transport_options.{name}": values for name, values in OPTIONS.items()}}


def make_app(spelled):
    names, settings, options = {}, {}, {}
    exec(NAMES, names)
    for name, expression in spelled:
        setting, _, option = name.partition(".")
        (options if option else settings)[option or setting] = eval(expression, names)
    app = Celery("proj")
    app.conf.update(settings, **({"broker_transport_options": options} if options else {}))
    app.task(name="touch")(touch)
    return app


def touch(path):
    Path(path).touch()


def send(spelled, path):
    """Sends the task from a process of its own, since kombu keeps connections. Returns whether that worked."""
    pid = os.fork()
    if not pid:
        try:
            signal.alarm(PATIENCE)
            make_app(spelled).send_task("touch", [path], priority=5)
            os._exit(0)
        finally:
            os._exit(1)
    return os.waitpid(pid, 0)[1] == 0


def failure(program, spelled, patience=PATIENCE):
    """`None` if the worker runs a task with these spellings, or else the end of its log."""
    redis.Redis.from_url(os.environ["CELERY_BROKER_URL"]).flushdb()
    with tempfile.TemporaryDirectory() as folder, open(Path(folder, "log"), "w+") as log:
        done = Path(folder, "done")
        if not send(spelled, str(done)):
            return "the client cannot send"
        command = [program, "-A", "proj", "worker", "--without-mingle"]
        env = {**os.environ, "SPELLINGS": json.dumps([("worker_concurrency", "1"), *spelled])}
        worker = subprocess.Popen(command, env=env, stdout=log, stderr=log)
        deadline = time.monotonic() + patience
        while not done.exists() and worker.poll() is None and time.monotonic() < deadline:
            time.sleep(0.02)
        worker.kill()  # the children of both workers die with them
        worker.wait()
        log.seek(0)
        return None if done.exists() else log.read()[-400:]


def causes(celeriac, spelled, patience):
    """The smallest parts of these spellings with which celeriac runs no task."""
    if failure(celeriac, spelled, patience) is None:
        return []
    half = len(spelled) // 2
    parts = (spelled[:half], spelled[half:]) if half else ()
    return [cause for part in parts for cause in causes(celeriac, part, patience)] or [spelled]


def usual_time(program):
    start = time.monotonic()
    log = failure(program, [])
    assert log is None, f"{program} runs no task with the default settings: {log}"
    return time.monotonic() - start


def compare(celeriac, seed, rounds, count=None):
    """Prints the differences, and returns how many there are."""
    patience = HASTE * max(usual_time("celery"), usual_time(celeriac))
    chance, differences = random.Random(seed), 0
    orders = {name: chance.sample(values, len(values)) for name, values in sorted(table().items())}
    for turn in range(rounds):
        spelled = [(name, values[turn]) for name, values in orders.items() if turn < len(values)]
        spelled = chance.sample(spelled, min(count or len(spelled), len(spelled)))
        for start in range(0, len(spelled), GROUP):
            for cause in causes(celeriac, spelled[start : start + GROUP], patience):
                if failure("celery", cause, patience) is not None:
                    print(f"neither runs {cause}")
                elif (log := failure(celeriac, cause)) is not None:
                    differences += 1
                    print(f"only Celery runs {cause}:\n{log}")
    return differences


if __name__ == "__main__":
    sys.exit(bool(compare(sys.argv[1], *map(int, sys.argv[2:]))))
else:
    app = make_app(json.loads(os.environ["SPELLINGS"]))
