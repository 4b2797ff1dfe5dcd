"""Tests that pass with Celery's worker and with celeriac's."""

import logging
import multiprocessing
import socket

import pytest
from celeriac import step
from celery import shared_task
from celery.contrib.testing.worker import start_worker

WAIT = {"timeout": 100, "interval": 0.01}


@shared_task
def greet():
    logging.getLogger("own").info("hello")


def running(app, **options):
    return start_worker(app, perform_ping_check=False, shutdown_timeout=100, **options)


@pytest.fixture(scope="session")
def celery_config():
    return {"broker_url": "memory://localhost", "broker_transport_options": {"polling_interval": 0.01}}


@pytest.mark.parametrize("reloads", [False, True])
def test_a_lower_level_adds_the_workers_lines_only_after_a_reload(celery_app, caplog, reloads):
    with running(celery_app) as worker:
        logging.getLogger().addHandler(caplog.handler)
        caplog.set_level(logging.INFO)
        caplog.clear()
        if reloads:
            worker.reload()
        greet.delay().get(**WAIT)
    expected = {"own", "celery.worker.strategy", "celery.app.trace"} if reloads else {"own"}
    assert {record.name for record in caplog.records} == expected


def test_sockets_are_forbidden(celery_app, monkeypatch):
    class Forbidden(socket.socket):
        def __new__(cls, *_):
            raise RuntimeError("this suite has no network")

    @celery_app.task(resumable=True, shared=False)
    def count():
        return sum(step(f"step {number}", int, number) for number in range(3))

    monkeypatch.setattr(socket, "socket", Forbidden)
    with running(celery_app):
        assert count.delay().get(**WAIT) == 3


@pytest.mark.parametrize("turn", range(2))
def test_a_forked_process_starts_a_worker(celery_app, turn):
    def test():
        with running(celery_app, pool="prefork"):
            pass

    process = multiprocessing.get_context("fork").Process(target=test)
    process.start()
    process.join()
    assert process.exitcode == 0
