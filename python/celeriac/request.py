"""The request of a task, as Celery's tracer and Celery's own request take it."""

import marshal
from uuid import UUID

from celery import current_app

from . import wire
from .messenger import amqp_fields, carried

#: The key of a request that has packed values (`crates/python/src/task_call/request.rs`).
PACKED = "celeriac_packed"

#: What a request has beside the headers of its message.
ADDED = ("properties", "reply_to", "correlation_id", "hostname", "delivery_info")


def headers_of(request):
    """The headers of the message that a request is made of."""
    headers = request.copy()
    for name in ADDED:
        if name in headers:
            del headers[name]
    return headers


def complete(request):
    """Unpacks it, and adds what does not travel twice: py-amqp has the headers among a message's properties, too."""
    if PACKED in request and request.pop(PACKED):
        is_amqp = amqp_fields.is_amqp(current_app.conf, current_app.conf.broker_read_url)
        carried.unpack(request, amqp_fields.read if is_amqp else carried.loads_leniently)
    properties = request.get("properties")
    if properties is not None:
        properties["application_headers"] = headers_of(request)


def completed(jobs, fds):
    """`jobs`, with their requests as Celery has them and the parts that came beside the packet."""
    fds = iter(fds) if fds else None
    jobs = [joined(job, fds) for job in jobs] if fds else list(jobs)
    for index, job in enumerate(jobs):
        complete(job[3])
        if type(job[3].get("id", "")) is str:
            continue
        if isinstance(job[3]["id"], UUID):  # result stores make no key of it
            job[3]["id"] = job[2]
        else:  # the messenger has only its text
            jobs[index] = (*job[:2], job[3]["id"], *job[3:])
    return jobs


def joined(job, fds):
    """A length stands for the next memfd, which has the whole job or its body."""
    if type(job[1]) is int:
        job = marshal.loads(wire.body_of(next(fds), job[1]))
    return (*job[:4], wire.body_of(next(fds), job[4]), *job[5:]) if type(job[4]) is int else job
