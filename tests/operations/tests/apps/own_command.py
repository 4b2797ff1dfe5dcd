"""An app that has its settings and its task only when it runs as a program."""

import sys
from datetime import timedelta

import click
from celery import Celery

app = Celery("proj")
app.user_options["preload"].add(click.Option(["--site"]))


def divide():
    return 1 / 0


if __name__ == "__main__":
    app.conf.update(broker_transport_options={"global_keyprefix": "own:"}, celeriac_keep_failed=True)
    overdue = app.now() - timedelta(days=2)
    app.conf.beat_schedule = {"daily": {"task": "divide", "schedule": 86400, "last_run_at": overdue}}
    app.conf.celeriac_fast_paths = False
    app.task(name="divide")(divide)
    app.start(sys.argv[1:])
