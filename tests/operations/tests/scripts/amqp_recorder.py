"""amqp_recorder.py PORT TARGET PRODUCT: a relay that gives RabbitMQ another name, and prints what clients ask of it."""

import asyncio
import json
import struct
import sys
from contextlib import closing, suppress
from pathlib import Path

from amqp import spec
from amqp.serialization import loads

PORT, TARGET, PRODUCT = sys.argv[1:]


def show(topic, value):
    print(f"{topic}: {json.dumps(value, sort_keys=True)}")


async def show_keepalive(port):
    """The minutes until the client's first probe. The kernel shows this timer while no other one runs."""
    while True:
        for row in map(str.split, Path("/proc/net/tcp").read_text().splitlines()):
            if (row[1][-4:], row[2][-4:]) == (f"{port:04X}", f"{int(PORT):04X}") and row[5][:2] in ("00", "02"):
                return show("keepalive", round(int(row[5][3:], 16) / 6000))
        await asyncio.sleep(0.05)


async def record(payload, port):
    method = struct.unpack_from(">HH", payload)
    if method == spec.Connection.StartOk:
        properties = loads("F", payload, 4)[0][0]
        show("capabilities", sorted(properties["capabilities"]))
        show("name", properties.get("connection_name"))
        await show_keepalive(port)
    elif method == spec.Connection.TuneOk:
        show("heartbeat", loads("BlB", payload, 4)[0][2])
    elif method == spec.Queue.Declare:
        _, name, is_passive, *_, arguments = loads("BsbbbbbF", payload, 4)[0]
        if not is_passive:
            show(f"queue {name}", arguments)
    elif method == spec.Basic.Qos:
        show("qos", loads("lBb", payload, 4)[0][1:])


async def serve(requests, client):
    answers, broker = await asyncio.open_connection("127.0.0.1", TARGET)

    async def forward():
        with closing(broker), suppress(OSError, EOFError):
            broker.write(await requests.readexactly(8))
            while head := await requests.readexactly(7):
                rest = await requests.readexactly(int.from_bytes(head[3:], "big") + 1)
                if head[0] == 1:
                    await record(rest, client.get_extra_info("peername")[1])
                broker.write(head + rest)

    async def backward():
        with closing(client), suppress(OSError):
            while data := await answers.read(65536):
                client.write(data.replace(b"\x08RabbitMQ", b"\x08" + PRODUCT.ljust(8).encode()))

    await asyncio.gather(forward(), backward())


async def main():
    server = await asyncio.start_server(serve, "127.0.0.1", PORT)
    print("listening")
    await server.serve_forever()


asyncio.run(main())
