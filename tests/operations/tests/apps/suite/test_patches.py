"""What the suites of libraries do to the process of their worker."""

import os
from queue import Queue
from unittest.mock import patch

from celery.contrib.testing.worker import start_worker
from celery.worker.consumer import Consumer


def nothing():
    pass


def test_a_late_strategy_gets_all_messages(celery_app):
    held = Queue()

    def strategy(task, app, consumer):
        return lambda message, *_: held.put(message)

    def define(name):
        return celery_app.task(name=name, start_strategy=strategy, lazy=False)(nothing)

    define("first")
    running = start_worker(celery_app, perform_ping_check=False, shutdown_timeout=60)
    with patch("subprocess.run"), patch.dict(os.environ, clear=True), running as worker:
        late = define("late")
        worker.reload()
        for _ in range(2):
            late.delay()
        for message in [held.get(timeout=60) for _ in range(2)]:
            message.ack()
        assert isinstance(worker.consumer, Consumer)
        assert worker.consumer.task_consumer.purge() == 0
