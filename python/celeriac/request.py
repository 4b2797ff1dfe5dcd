"""The request of a task, as Celery's tracer and Celery's own request take it."""

from contextlib import suppress

from kombu.utils import json

#: The key of the properties that marshal has no type for, as JSON (`crates/python/src/task_call/request.rs`).
TYPED = "celeriac_properties"

#: What a request has beside the headers of its message.
ADDED = ("properties", "reply_to", "correlation_id", "hostname", "delivery_info")


def headers_of(request):
    """The headers of the message that a request is made of."""
    headers = request.copy()
    for name in ADDED:
        headers.pop(name, None)
    return headers


def complete(request):
    """Adds what does not travel twice: py-amqp has the headers among a message's properties, too."""
    properties = request.get("properties")
    if properties is not None:
        properties["application_headers"] = headers_of(request)
        if TYPED in properties:
            with suppress(Exception):  # an invalid date, for example, stays text
                properties.update(json.loads(properties.pop(TYPED)))
