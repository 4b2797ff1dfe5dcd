"""Scales workers by the manual's recipe for KEDA. `python scaling.py NAME` runs a scenario. ROOT is the repository."""

import math
import os
import re
import signal
import sys
import time
from pathlib import Path

import redis
from proj import app, hold, ran, report
from rig import CELERY, DEADLINE, Monitor, numbers, until, worker

from examples import snippet

RECIPE = snippet("monitoring.md", "Scaling with KEDA", "yaml")
QUERY = re.search(r"query: max\((.*)\)", RECIPE)[1]
THRESHOLD = int(re.search(r'threshold: "(\d+)"', RECIPE)[1])
DEPTH = 'celeriac_monitor_queue_depth{queue="celery"}'


class Keda:
    """It has no cooldown, so a single wrong zero stops the workers."""

    def __init__(self):
        self.monitor, self.workers, self.starts = Monitor(), [], []

    def poll(self):
        value = self.monitor.metric(QUERY)
        if value is None and 'ignoreNullValues: "false"' in RECIPE:
            return None
        wanted = math.ceil((value or 0) / THRESHOLD)
        while len(self.workers) < wanted:
            self.starts.append(time.time())
            self.workers.append(worker(f"w{next(numbers)}@h", "-c", str(THRESHOLD), events=False))
        while len(self.workers) > wanted and (not wanted or "selectPolicy: Disabled" not in RECIPE):
            running = [name for [name] in ran("hold") if not Path(name).exists()]
            assert not running, f"a worker is stopped at {value} while {running} run"
            process = self.workers.pop().popen
            process.send_signal(signal.SIGTERM)
            assert process.wait(DEADLINE) == 0
        return value

    def reach(self, value, depth):
        until(lambda: self.poll() == value and self.monitor.metric(DEPTH) == depth, f"{value} due, {depth} queued")


def start(count):
    names = [f"task-{next(numbers)}" for _ in range(count)]
    for name in names:
        hold.delay(name)
    return names


def finish(names):
    for name in names:
        Path(name).touch()


def from_zero_and_back():
    keda = Keda()
    keda.reach(0, depth=0)
    last, *others = start(THRESHOLD + 2)
    keda.reach(THRESHOLD + 2, depth=0)
    assert len(keda.workers) == 2
    until(lambda: [last] in ran("hold"))
    finish(others)
    keda.reach(1, depth=0)
    finish([last])
    keda.reach(0, depth=0)
    assert not keda.workers and len(keda.starts) == 2
    assert sorted(ran("hold")) == sorted([name] for name in [last, *others])


def restart_and_countdown():
    keda = Keda()
    names = start(1)
    keda.reach(1, depth=0)
    until(lambda: ran("hold"))
    keda.monitor.kill()
    keda.monitor = Monitor("--db", "other.db")
    keda.reach(1, depth=0)

    eta = time.time() + 40
    report.apply_async(["later"], countdown=40)
    until(lambda: "Task reports.build" in keda.workers[0].log())
    finish(names)
    keda.reach(0, depth=1)
    assert not keda.workers
    until(lambda: (keda.poll(), ran("report"))[1])
    assert len(keda.starts) == 2 and keda.starts[1] >= eta, (keda.starts, eta)
    keda.reach(0, depth=0)


def reach(monitor, value, query=QUERY):
    """Waits for a value while tasks are due."""

    def is_reached():
        assert monitor.metric(QUERY) != 0
        return monitor.metric(query) == value

    until(is_reached, f"{query} is {value}")


def beside_celery():
    worker("celery@h", "-c", "1", "-Q", "celery,mail", program=CELERY, events=False)
    worker("mute@h", "-c", "1", "-Q", "mute", "--without-heartbeat", events=False)
    names = start(3)
    for _ in range(2):
        hold.apply_async([names[0]], queue="mute")
    report.apply_async(["later"], countdown=600, queue="mail")
    until(lambda: len(ran("hold")) == 2)
    monitor = Monitor()
    reach(monitor, 3)
    reach(monitor, 2, QUERY.replace('"celery"', '"mute"'))
    reach(monitor, 0, QUERY.replace('"celery"', '"mail"'))
    finish(names)
    until(lambda: monitor.metric(QUERY) == 0)


def limited_and_killed():
    os.environ["CELERIAC_LIMITS_URL"] = "sqlite:limits.db"
    first = worker("first@h", events=False)
    start(4)
    until(lambda: ran("hold"))
    monitor = Monitor()
    reach(monitor, 3, 'celeriac_monitor_limits_waiting{queue="celery",task="video.encode"}')
    reach(monitor, 4)
    first.kill()
    reach(monitor, 0, 'flower_worker_online{worker="first@h"}')
    reach(monitor, 4)
    assert len(ran("hold")) == 1


def killed_with_prefetched_tasks():
    first = worker("first@h", "-c", "1", events=False)
    start(3)
    until(lambda: ran("hold"))
    monitor = Monitor()
    reach(monitor, 3)
    first.kill()
    # The running task was acknowledged, so it has ended.
    reach(monitor, 2, DEPTH)
    reach(monitor, 2)


def broker_away():
    """The test has started this Redis for itself."""
    start(2)
    report.apply_async(["later"], countdown=600)
    monitor = Monitor()
    reach(monitor, 2)
    redis.Redis.from_url(app.conf.broker_url).shutdown(nosave=True)
    reach(monitor, None)
    reach(monitor, None, DEPTH)


if __name__ == "__main__":
    globals()[sys.argv[1]]()
