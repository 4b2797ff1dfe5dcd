"""Prints the stage of the start at which each logger that the worker or the scheduler writes to first exists."""

import logging
import sys

from celery import Celery, signals

NAMES = """
    app.trace apps.worker beat bootsteps concurrency.asynpool worker worker.consumer.connection worker.consumer.consumer
    worker.consumer.gossip worker.consumer.mingle worker.control worker.request worker.strategy
"""
STAGES = "import_modules celeryd_init worker_init after_setup_logger celeryd_after_setup worker_ready beat_init"
missing = {"beat"} if "beat" in sys.argv else set(NAMES.split())


def show(signal=None, **_):
    known = logging.root.manager.loggerDict
    for name in sorted(missing):
        if isinstance(known.get(f"celery.{name}"), logging.Logger):
            missing.remove(name)
            print("logger", name, signal.name if signal else "import", file=sys.__stdout__, flush=True)
    if signal in (signals.worker_ready, signals.beat_init):
        print("all stages passed", file=sys.__stdout__, flush=True)


app = Celery("proj")
show()
for stage in STAGES.split():
    getattr(signals, stage).connect(show)
