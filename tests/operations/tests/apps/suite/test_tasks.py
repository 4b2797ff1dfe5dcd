"""A team's tests with Celery's fixtures, without any server."""

import logging
import os
import threading
import time
from unittest.mock import patch

import pytest
from celery import bootsteps, chord, shared_task
from celery.contrib.testing.worker import start_worker
from celery.exceptions import TimeLimitExceeded
from celery.worker.consumer import Tasks

WAIT = {"timeout": 100, "interval": 0.01}


def price():
    return 1


@shared_task
def total(numbers):
    return sum(numbers) * price()


@shared_task(bind=True)
def where(self):
    return self.request.hostname


@shared_task(concurrency_limit=1)
def limited():
    start = time.monotonic()
    time.sleep(0.1)
    return start, time.monotonic()


@shared_task(time_limit=0.2)
def endless():
    time.sleep(1000)


@pytest.fixture(scope="session")
def celery_worker_parameters():
    return {"ping_task_timeout": 100, "shutdown_timeout": 100}


@pytest.fixture
def worker_with(celery_app, celery_worker_parameters):
    return lambda **options: start_worker(celery_app, **celery_worker_parameters, **options)


def test_the_worker_is_celeriac_and_sees_mocks(celery_app, celery_worker, caplog):
    assert "celeriac" in celery_app.control.inspect([celery_worker.hostname], 100).stats()[celery_worker.hostname]
    with caplog.at_level(logging.INFO), patch(f"{__name__}.price", return_value=10):
        celery_worker.reload()
        assert total.delay([1, 2]).get(**WAIT) == 30
        celery_app.control.inspect([celery_worker.hostname], 100).report()
    assert "] received" in caplog.text


@pytest.mark.parametrize("pool", ["solo", "threads", "prefork", "asyncio"])
def test_workflows_limits_and_tasks_of_the_test(celery_app, worker_with, pool):
    early = celery_app.send_task(total.name, [[7]])
    with worker_with(pool=pool, concurrency=3) as worker:
        assert early.get(**WAIT) == 7
        assert chord([total.s([1]), total.s([2])])(total.s()).get(**WAIT) == 3
        runs = sorted(result.get(**WAIT) for result in [limited.delay() for _ in range(3)])
        assert runs[0][1] < runs[1][0] and runs[1][1] < runs[2][0]

        @celery_app.task(shared=False)
        def own():
            return pool

        worker.reload()
        assert own.delay().get(**WAIT) == pool


def test_time_limits(worker_with):
    with worker_with(pool="prefork"), pytest.raises(TimeLimitExceeded):
        endless.delay().get(**WAIT)


@pytest.mark.celery(result_backend="rpc://")
def test_two_workers(celery_worker, worker_with):
    with worker_with(queues=["other"], perform_ping_check=False) as other:
        assert where.apply_async(queue="other").get(**WAIT) == other.hostname
        assert where.delay().get(**WAIT) == celery_worker.hostname != other.hostname
    assert where.delay().get(**WAIT) == celery_worker.hostname


def test_a_worker_leaves_nothing_behind(celery_app, worker_with):
    counts = []
    for _ in range(3):
        with worker_with():
            total.apply_async([[]], countdown=1000)
            where.delay().get(**WAIT)
        assert celery_app.control.purge() == 0
        counts.append((len(os.listdir("/proc/self/fd")), threading.active_count()))
    assert counts[2] <= counts[1]


def test_an_app_that_cannot_run_fails(celery_app, worker_with, capfd):
    celery_app.steps["consumer"].add(type("Own", (Tasks, bootsteps.Step), {"__module__": __name__}))
    with pytest.raises(RuntimeError, match="did not start"), worker_with():
        pass
    assert "unsupported feature" in capfd.readouterr().err
