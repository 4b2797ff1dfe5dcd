import time

from proj import add, app

deep, json = "[" * 100_000, "application/json"
bodies = [
    ("{", json, {}),
    (deep, json, {}),
    (deep + "]" * 100_000, json, {}),
    ("", json, {}),
    ("x", "image/png", {}),
    (b"\xff", json, {}),
    ("x", json, {"compression": "application/x-gzip"}),
    ("x", json, {"compression": "rot13"}),
]
with app.connection_for_write() as connection:
    channel = connection.channel()
    channel.queue_declare("dead", durable=True, auto_delete=False)
    app.amqp.queues["celery"](channel).declare()  # the worker may not have done so yet
    for body, content_type, more in bodies:
        headers = {"id": "unfit", "task": "proj.add", **more}
        message = channel.prepare_message(body, content_type=content_type, content_encoding="utf-8", headers=headers)
        channel.basic_publish(message, routing_key="celery")
    assert add.delay(2, 2).get(timeout=60) == 4
    count, end = 0, time.monotonic() + 60
    while count < len(bodies) and time.monotonic() < end:
        count += channel.basic_get("dead", no_ack=True) is not None
    print(count)
