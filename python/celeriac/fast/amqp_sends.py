"""Sends a message and reads the confirms of earlier ones, without the layers that py-amqp has for any method."""

from __future__ import annotations

import struct
from _socket import MSG_DONTWAIT, MSG_PEEK, socket
from functools import lru_cache
from typing import Any

from amqp import Channel, Connection, serialization, spec
from amqp.transport import TCPTransport
from vine import promise

from ..compat.patch import replace, require_stock
from .path import FastPath

#: The frame of `basic.ack`: its type, channel, size, method, tag, whether it confirms all up to that, and its end.
ACK = struct.Struct(">BHI4sQ?B")
ACK_METHOD = struct.pack(">HH", *spec.Basic.Ack)
#: The most confirms that one send reads.
MAX_CONFIRMS = 64


def install(path: FastPath) -> None:
    """The path needs these three methods unpatched. `path.runs()` turns false if the app replaces a bypassed one."""
    require_stock(Channel, "basic_publish")
    path.bypasses(Channel, "send_method")
    path.bypasses(Connection, "drain_events")
    sent = promise()
    sent()  # py-amqp returns a fulfilled promise too

    def basic_publish(self: Any, msg: Any, *args: Any, **options: Any) -> Any:
        is_usual = not args and options.get("timeout") is None and self.connection is not None
        if not (is_usual and path.runs() and read_confirms(self)):
            return original(self, msg, *args, **options)
        self.connection.frame_writer(1, self.channel_id, spec.Basic.Publish, encode(**options), msg)  # 1: a method
        return sent

    original = replace(Channel, basic_publish)


@lru_cache(maxsize=256)
def encode(exchange: Any = "", routing_key: Any = "", mandatory: Any = False, immediate: Any = False, **_: Any) -> Any:
    """Encodes the arguments of `basic.publish`. "Bssbb" is py-amqp's format: a short, two strings and two bits."""
    return serialization.dumps("Bssbb", (0, exchange, routing_key, mandatory, immediate))


def read_confirms(channel: Any) -> bool:
    """Handles the confirms that have arrived. Returns false if py-amqp must read other data, such as an alarm."""
    transport = channel.connection.transport
    sock = transport.sock
    is_plain = type(transport) is TCPTransport and isinstance(sock, socket) and sock.gettimeout() is None
    if not is_plain or transport._read_buffer:
        return False
    try:
        data = sock.recv(MAX_CONFIRMS * ACK.size, MSG_PEEK | MSG_DONTWAIT)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    if not data or len(data) % ACK.size:
        return False
    for kind, number, _, method, tag, is_multiple, _ in ACK.iter_unpack(data):
        if (kind, number, method) != (1, channel.channel_id, ACK_METHOD) or not channel.events["basic_ack"]:
            return False
        sock.recv(ACK.size, MSG_DONTWAIT)
        channel.connection.bytes_recv += 1
        channel._on_basic_ack(tag, is_multiple)
    return True
