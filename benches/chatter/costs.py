"""Prints the CPU time that RabbitMQ spends on each kind of request: costs.py PORT PROCESS_ID

What the requests create stays until the end, as in a joint start.
"""

import os
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from amqp import Connection

CLIENTS = 300
PORT, BROKER = sys.argv[1:]


def broker_seconds() -> float:
    fields = Path(f"/proc/{BROKER}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def measure(name: str, request: Callable[[int], Any]) -> list[Any]:
    before = broker_seconds()
    answers = [request(number) for number in range(CLIENTS)]
    # The broker does some of the work after its answer.
    time.sleep(0.2)
    print(f"{name}\t{(broker_seconds() - before) * 1000 / CLIENTS:.2f}")
    return answers


def main() -> None:
    clients = [Connection(f"127.0.0.1:{PORT}") for _ in range(CLIENTS)]
    # The broker is still busy with its own start.
    time.sleep(2)
    measure("a connection", lambda n: clients[n].connect())
    channels = measure("channel.open", lambda n: clients[n].channel())
    for kind in "direct", "fanout", "topic":
        channels[0].exchange_declare(kind, kind, auto_delete=False)
    channels[0].queue_declare("shared", durable=True, auto_delete=False)
    requests: dict[str, Callable[[int], Any]] = {
        "exchange.declare, exists": lambda n: channels[n].exchange_declare("topic", "topic", auto_delete=False),
        "queue.declare, exists": lambda n: channels[n].queue_declare("shared", durable=True, auto_delete=False),
        "queue.declare, passive": lambda n: channels[n].queue_declare("shared", passive=True),
        "queue.declare, new": lambda n: channels[n].queue_declare(f"own{n}"),
        "queue.declare, new and exclusive": lambda n: channels[n].queue_declare(f"only{n}", exclusive=True),
        "queue.bind, exists": lambda n: channels[n].queue_bind("shared", "direct", "shared"),
        "queue.bind, new on direct": lambda n: channels[n].queue_bind(f"own{n}", "direct", f"key{n}"),
        "queue.bind, new on fanout": lambda n: channels[n].queue_bind(f"own{n}", "fanout"),
        "queue.bind, new on topic": lambda n: channels[n].queue_bind(f"own{n}", "topic", f"node.{n}"),
        "basic.qos": lambda n: channels[n].basic_qos(0, 4, False),
        "basic.get": lambda n: channels[n].basic_get("shared"),
        "basic.consume": lambda n: channels[n].basic_consume("shared", consumer_tag="tag"),
        "basic.cancel": lambda n: channels[n].basic_cancel("tag"),
        "queue.delete, with three bindings": lambda n: channels[n].queue_delete(f"own{n}"),
    }
    for name, request in requests.items():
        measure(name, request)


if __name__ == "__main__":
    main()
