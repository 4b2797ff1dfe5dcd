"""Changes an option that a tracer keeps, at the moment that `CHANGE_AT` names."""

import os
from multiprocessing.util import register_after_fork

from basic import app
from celery import Task, signals
from celery.app import trace

MAIN = os.getpid()
kept = []


@app.task
def text(*_):
    return "word " * 20


def change(*_, **__):
    text.resultrepr_maxsize = 10


def build_tracer(*args, original=trace.build_tracer, **kwargs):
    if os.getpid() != MAIN:
        change()
    return original(*args, **kwargs)


MOMENTS = {
    "never": lambda: None,
    "process_init": lambda: signals.worker_process_init.connect(change),
    "fork": lambda: os.register_at_fork(after_in_child=change),
    "after_fork": lambda: register_after_fork(app, change),
    "loader": lambda: setattr(app.loader, "on_worker_process_init", change),
    "build_tracer": lambda: setattr(trace, "build_tracer", build_tracer),
}
MOMENTS[os.environ.get("CHANGE_AT", "never")]()


@signals.worker_process_init.connect
def set_up_child(**_):
    app.conf.task_acks_late = True
    signals.task_prerun.connect(lambda task_id, **_: kept.append(task_id), weak=False)


class PerProcess(Task):
    name = "traced.per_process"
    resultrepr_maxsize = property(lambda self: 1024 if os.getpid() == MAIN else 10)

    def run(self):
        return text()


app.register_task(PerProcess())


@app.task(bind=True, track_started=True)
def look(self):
    cells = [set(map(id, task.__trace__.__closure__)) for task in (self, text)]
    return {
        "is_shared": bool(cells[0] & cells[1]),
        "started_in": self.AsyncResult(self.request.id).info["pid"],
        "was_announced": self.request.id in kept,
        "sees_setting": app.conf.task_acks_late,
        "sees_all_tasks": len(app.tasks.items()) == len(app.tasks),
    }


@app.task
def fragment(mebibytes):
    blocks = [b"x" * 1024 * size for size in [32] * 32 * mebibytes]
    kept.append(blocks[-1])
