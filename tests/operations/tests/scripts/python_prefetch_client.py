import os
import time

from proj import app, step


def await_(what):
    end = time.monotonic() + 120
    while not what():
        assert time.monotonic() < end, what
        time.sleep(0.05)


def depth():
    with app.connection_for_read() as connection:
        return connection.default_channel.queue_declare("celery", passive=True).message_count


def run(count):
    # All arrive at once. The count follows what the worker needs, which a slow sender would limit.
    with app.connection_for_write() as connection:
        channel = connection.default_channel
        channel.tx_select()
        producer = app.amqp.Producer(channel)
        for _ in range(count):
            step.apply_async(producer=producer)
        channel.tx_commit()
    await_(lambda: depth() == 0)


def prefetch():
    stats = {}

    def answered():  # it may be about to start
        stats.update(app.control.inspect(limit=1, timeout=1).stats() or {})
        return stats

    await_(answered)
    return next(iter(stats.values()))["prefetch_count"]
