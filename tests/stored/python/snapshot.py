"""Saves the content of a broker in the current folder, or loads it from there.

What expires gets its time anew at each load, and the clock of the limit store goes on from where it stood.
"""

import json
import os
import sqlite3
import struct
import sys
import time
from contextlib import closing
from pathlib import Path

URL = os.environ["CELERY_BROKER_URL"]
FILE = Path("broker.json")
#: Keeps the bytes that are no UTF-8, such as those of compressed rows.
BINARY = "surrogateescape"


def redis_client():
    from redis import Redis

    return Redis.from_url(URL, decode_responses=True)


def save_redis():
    """The commands that create the keys."""
    client = redis_client()
    writers = {
        "string": lambda key: [["SET", key, client.get(key)]],
        "list": lambda key: [["RPUSH", key, *client.lrange(key, 0, -1)]],
        "set": lambda key: [["SADD", key, *sorted(client.smembers(key))]],
        "hash": lambda key: [["HSET", key, *field] for field in client.hgetall(key).items()],
        "zset": lambda key: [["ZADD", key, score, name] for name, score in client.zscan_iter(key)],
        "none": lambda key: [],
    }
    for key in sorted(client.keys()):
        left = client.pttl(key)
        yield from writers[client.type(key)](key)
        if left >= 0:
            yield ["PEXPIRE", key, left]


def load_redis(commands):
    client = redis_client()
    for command in commands:
        client.execute_command(*command)
    client.hdel("celeriac.limits.clock", "wall")


def amqp_connection():
    from kombu import Connection

    return Connection(URL, transport_options={"confirm_publish": True})


def save_amqp():
    """The durable queues, with their arguments and messages."""
    for queue in filter(lambda queue: queue["durable"], json.loads(sys.argv[2])):
        with amqp_connection() as connection:
            channel, messages = connection.default_channel, []
            count = channel.queue_declare(queue["name"], passive=True).message_count
            channel.basic_consume(queue["name"], callback=messages.append)
            while len(messages) < count:
                connection.drain_events(timeout=60)
        bodies = [message.body for message in messages]
        texts = [body if isinstance(body, str) else body.decode(errors=BINARY) for body in bodies]
        yield [queue["name"], queue["arguments"], list(zip(texts, (message.properties for message in messages)))]


def load_amqp(queues):
    from amqp import Message, serialization

    def pack(form, *values):
        """py-amqp marks an integer of 64 bits with `L`. The saved messages had RabbitMQ's `l`."""
        return struct.pack(form, b"l", values[1]) if form == ">cq" else struct.pack(form, *values)

    serialization.pack = pack
    with amqp_connection() as connection:
        channel = connection.default_channel
        for name, arguments, messages in queues:
            channel.queue_declare(name, durable=True, auto_delete=False, arguments=arguments)
            for text, properties in messages:
                channel.basic_publish(Message(text.encode(errors=BINARY), **properties), routing_key=name)


def save_sqlite():
    for file in Path().glob("*.sqlite"):
        with closing(sqlite3.connect(file)) as connection:
            connection.execute("PRAGMA wal_checkpoint(TRUNCATE)")


def load_sqlite():
    """The broker deletes a recovery log that was not used for 14 days."""
    with closing(sqlite3.connect("broker.sqlite")) as connection, connection:
        connection.execute("UPDATE celeriac_queue SET used_at = ?", [int(time.time() * 1000)])
    if Path("limits.sqlite").exists():
        with closing(sqlite3.connect("limits.sqlite")) as connection, connection:
            connection.execute("UPDATE celeriac_limit_clock SET wall = ?", [time.time()])


def main():
    save, load = {"redis": (save_redis, load_redis), "amqp": (save_amqp, load_amqp)}.get(URL.split(":")[0], [None] * 2)
    if save is None:
        {"save": save_sqlite, "load": load_sqlite}[sys.argv[1]]()
    elif sys.argv[1] == "save":
        FILE.write_text("[\n" + ",\n".join(map(json.dumps, save())) + "\n]\n")
    else:
        load(json.loads(FILE.read_text()))


if __name__ == "__main__":
    main()
