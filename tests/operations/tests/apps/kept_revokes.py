"""An app whose revokes outlast its workers."""

import os
from pathlib import Path

from celery import Celery
from celery.worker import state
from celery.worker.control import control_command

app = Celery("proj")
if "UNSET" not in os.environ:
    app.conf.celeriac_keep_revokes = True
app.conf.control_exchange = os.environ.get("CONTROL", "celery")
if Path("app.key").exists() and "UNSIGNED" not in os.environ:
    app.conf.update(security_key="app.key", security_certificate="app.pem", security_cert_store="app.pem")
    app.conf.update(task_serializer="auth", event_serializer="json", accept_content=["auth"])
    app.conf.result_accept_content = ["json"]
    app.setup_security()


@app.task(bind=True, ignore_result=True)
def work(self):
    with Path("work.notes").open("a") as notes:
        notes.write(f"{self.request.id}\n")


@control_command()
def clear_revoked(_):
    state.revoked.clear()
    return "cleared"


def send(*names):
    """Each task has its name as its id and as its stamp."""
    for name in names:
        call = work.s().set(task_id=name)
        call.stamp(batch=name)
        call.apply_async()


def ask(command, **arguments):
    (reply,) = app.control.broadcast(command, arguments, reply=True, limit=1, timeout=100)
    return next(iter(reply.values()))
