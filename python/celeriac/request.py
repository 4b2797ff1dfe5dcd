"""The request of a task, as Celery's tracer and Celery's own request take it."""

from celery import current_app

from .messenger import amqp_fields, carried

#: The key of a request that has packed values (`crates/python/src/task_call/request.rs`).
PACKED = "celeriac_packed"

#: What a request has beside the headers of its message.
ADDED = ("properties", "reply_to", "correlation_id", "hostname", "delivery_info")


def headers_of(request):
    """The headers of the message that a request is made of."""
    headers = request.copy()
    for name in ADDED:
        headers.pop(name, None)
    return headers


def complete(request):
    """Unpacks it, and adds what does not travel twice: py-amqp has the headers among a message's properties, too."""
    if request.pop(PACKED, False):
        is_amqp = amqp_fields.is_amqp(current_app.conf, current_app.conf.broker_read_url)
        carried.unpack(request, amqp_fields.read if is_amqp else carried.loads_leniently)
    properties = request.get("properties")
    if properties is not None:
        properties["application_headers"] = headers_of(request)
