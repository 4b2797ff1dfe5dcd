"""An app whose tasks `rs.*` run in Rust, and the checks of its client."""

import json
import re
import time

from celery import Celery, chord
from celery.exceptions import ChordError
from kombu import Exchange, Queue


def by_customer(name, args, kwargs, options, task=None):
    return None


app = Celery("shop")
app.conf.update(
    # RabbitMQ refuses a worker that declares one of these in another way.
    task_queues=[
        Queue("celery"),
        Queue("rust", Exchange("work", "topic"), "rust.#", queue_arguments={"x-max-priority": 5}, message_ttl=600),
        Queue("mail", Exchange("mail"), "mail", max_priority=9),
        Queue("audit", Exchange("trail", "topic"), "audit.#"),
    ],
    task_routes=(
        by_customer,
        {
            "rs.*": "rust",
            re.compile(r"PY\.MA", re.IGNORECASE): {"queue": "mail", "priority": 3},
            "py.audit": {"queue": "audit", "routing_key": "audit.order"},
        },
    ),
    result_extended=True,
    task_track_started=True,
    task_time_limit=0,
    result_backend_transport_options={"global_keyprefix": "shop"},
    worker_concurrency=2,
)


def place(self, _):
    return [self.request.delivery_info[name] for name in ("routing_key", "priority")]


mail = app.task(name="py.mail", bind=True)(place)
audit = app.task(name="py.audit", bind=True)(place)
own = app.task(name="py.own", bind=True, queue="mail", priority=1)(place)


@app.task(name="py.stamps", bind=True)
def stamps(self, _):
    return self.request.stamps


def note(name, value):
    app.backend.mark_as_done(name, value)


@app.task(name="py.errback")
def errback(request, exc, traceback, name):
    note(f"{name}-place", [request.delivery_info, request.stamps])
    note(name, [request.id, request.task, request.args, type(exc).__name__, str(exc), traceback])


@app.task(name="py.by_id")
def by_id(task_id, name):
    note(name, task_id)


def rs(name, *args):
    return app.signature(f"rs.{name}", args)


def get(workflow):
    return workflow.delay().get(timeout=60)


def noted(name):
    return app.AsyncResult(name).get(timeout=60)


def check_routes():
    assert get(rs("inc", 0) | rs("inc")) == 2
    assert get(rs("inc", 0) | app.signature("pinned")) == 2
    assert get(chord([rs("inc", 1), rs("inc", 2)], rs("sum"))) == 5
    assert get(rs("inc", 0) | rs("inc").set(routing_key="rust.other")) == 2
    assert get(rs("inc", 0) | mail.s()) == get(mail.s(0)) == ["mail", 3]
    assert get(rs("inc", 0) | own.s()) == get(own.s(0)) == ["mail", 1]
    assert get(rs("inc", 0) | audit.s())[0] == get(audit.s(0))[0] == "audit.order"
    assert get(rs("inc", 0) | own.s().set(queue="celery"))[0] == "celery"


def check_errbacks():
    failed = stamped(rs("fail", 7).on_error(errback.s("whole")).on_error(by_id.s("id")), "d").delay()
    *seen, traceback = noted("whole")
    error = failed.get(timeout=60, propagate=False)
    assert seen == [failed.id, "rs.fail", [7], type(error).__name__, "no good"], seen
    assert traceback == failed.traceback
    assert noted("id") == failed.id
    assert noted("whole-place") == [{"exchange": "work", "routing_key": "rust.#"}, {"order": "d"}], noted("whole-place")
    body = chord([rs("fail", 1)], rs("sum").on_error(errback.s("chord"))).delay()
    assert noted("chord")[:4] == [body.id, "rs.sum", None, ChordError.__name__], noted("chord")


def stamped(workflow, order):
    workflow.stamp(order=order)
    return workflow


def check_stamps():
    assert get(stamped(rs("inc", 0) | stamps.s(), "a")) == {"order": "a"}
    assert get(stamped(rs("replace"), "b")) == {"order": "b"}
    result = stamped(rs("inc", 0), "c").delay()
    result.get(timeout=60)
    assert json.loads(app.backend.get(app.backend.get_key_for_task(result.id)))["order"] == "c"


def check_progress():
    result = rs("spin").delay()
    while result.state != "PROGRESS":
        time.sleep(0.02)
    assert result.info == {"done": 1} and result.name == "rs.spin"
    result.revoke(terminate=True)
    # The task stores its progress once more when it sees its end.
    assert noted("spin") == "terminated"
    result.get(timeout=60, propagate=False)
    assert app.AsyncResult(result.id).state == "REVOKED"
