"""Takes its settings from the variable SETTINGS, and prints those of the scheduler and of coroutines."""

import json
import os
import sys

from celery import Celery, signals

app = Celery("proj")
app.config_from_object(json.loads(os.environ["SETTINGS"]), namespace=os.environ["NAMESPACE"] or None)


@app.task
def task():
    pass


@signals.worker_init.connect
def print_settings_of_scheduler(**_):
    from celeriac.beat import start
    from celeriac.compat.own_settings import own_flag
    from celeriac.coroutines import awaited_by, database

    # Only eager tasks allow `celeriac_send_in_transaction` with this broker.
    app.conf.task_always_eager = True
    standalone = own_flag(app, "celeriac_beat_standalone", False)
    facts = {name: value for name, value in start.facts(app, "shared").items() if name.startswith("celeriac_beat_")}
    facts.update(celeriac_awaited_by=awaited_by(task), celeriac_django_connections=database.bound_of(app))
    facts.update(celeriac_send_in_transaction=own_flag(app, "celeriac_send_in_transaction", False))
    print(json.dumps({**facts, "celeriac_beat_standalone": standalone}), file=sys.__stdout__)
