import datetime
import decimal
import json
import os
import sys

from celery import Celery
from celery.app.task import Context
from celery.exceptions import Retry

app = Celery(broker=os.environ.get("BROKER"), backend=os.environ["BACKEND"])
app.conf.update(
    result_serializer=os.environ["SERIALIZER"], result_accept_content=[os.environ["SERIALIZER"]], result_extended=True
)
success, failure, retry, revoked, started = sys.argv[1:6]


def request(id):
    return Context(
        id=id,
        correlation_id=id,
        reply_to=os.environ.get("REPLY_TO"),
        task="tasks.add",
        args=[2, 2],
        kwargs={"k": "v"},
        hostname="w1@host",
        retries=3,
        delivery_info={"routing_key": "celery"},
        group="group",
        parent_id="parent",
        _children=[app.AsyncResult("child")],
        stamped_headers=["s"],
        stamps={"s": ["v"]},
    )


backend = app.backend
if "COMPRESSION" in os.environ:
    # As Celery does since 5.7 with `result_compression`.
    from kombu.compression import compress

    encode = backend.encode

    def packed(data):
        body, content_type = compress(encode(data), os.environ["COMPRESSION"])
        return b"\0celery-compressed\0" + content_type.encode() + b"\0" + body

    backend.encode = packed
value = (
    [1, "é", float("inf")]
    if os.environ["SERIALIZER"] != "json"
    else [1, "é", float("inf"), b"\xff", datetime.date(2026, 11, 21), decimal.Decimal("1.10"), 2**70]
)
backend.mark_as_done(success, value, request=request(success))


class Broken(Exception):
    pass


backend.mark_as_failure(
    failure, Broken("boom", 7), traceback="Traceback: é", request=request(failure), call_errbacks=False
)
backend.mark_as_retry(retry, ValueError("again"), traceback="Traceback", request=request(retry))
backend.mark_as_revoked(revoked, "terminated", request=request(revoked))
backend.store_result(started, {"pid": 7, "hostname": "w1@host"}, "STARTED", request=request(started))
print("{}")
