"""Acts as Python's caller and worker for `orm/chords.rs`, and prints the arguments of each body that it calls.

An argument is `start:GROUP:IDS`, `unlock:GROUP:IDS` or `end:GROUP:ID`. The result of a part is its id.
"""

import json
import sys

from celery.app.task import Context
from celery.signals import before_task_publish
from postgres_app import app, total


@before_task_publish.connect
def report(sender, body, **_):
    if sender == "total":
        print(json.dumps(body[0]))


for argument in sys.argv[1:]:
    action, group, ids = argument.split(":")
    members = [app.AsyncResult(member) for member in ids.split(",")]
    if action == "start":
        app.backend.apply_chord((group, members), total.s())
    elif action == "unlock":
        app.tasks["celery.chord_unlock"](group, total.s(), result=[member.as_tuple() for member in members])
    else:
        app.backend.mark_as_done(ids, ids, Context(id=ids, group=group, chord=total.s()))
