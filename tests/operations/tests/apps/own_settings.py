"""Takes its settings from the variable SETTINGS, and prints those that the scheduler would get."""

import json
import os
import sys

from celery import Celery, signals

app = Celery("proj")
app.config_from_object(json.loads(os.environ["SETTINGS"]), namespace=os.environ["NAMESPACE"] or None)


@signals.worker_init.connect
def print_settings_of_scheduler(**_):
    from celeriac.beat import start

    standalone = start.flag(app, "celeriac_beat_standalone", False)
    print(json.dumps({**start.facts(app, "shared"), "celeriac_beat_standalone": standalone}), file=sys.__stdout__)
