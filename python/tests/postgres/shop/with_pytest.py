"""A test for `pytest --celeriac`, with a broker in memory."""

import os
import time
from pathlib import Path

import pytest
from celery.contrib.testing.worker import start_worker

from shop import app
from shop.checks import send


@pytest.mark.django_db(transaction=True)
def test_the_worker_runs_the_committed_tasks():
    notes = Path(os.environ["FOLDER"]) / "notes"
    with start_worker(app, perform_ping_check=False):
        send()
        while not notes.exists() or len(notes.read_text().split()) < 2:
            time.sleep(0.02)
    assert notes.read_text().split() == ["a", "b"]
