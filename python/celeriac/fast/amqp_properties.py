"""The properties and headers of a message as py-amqp encodes them (`amqp/serialization.py`), for plain values."""

from __future__ import annotations

import struct
from functools import lru_cache
from typing import Any

#: Each packs AMQP's letter for a type, followed by a length (`SIZED`) or by a signed number (`INTEGER`).
SIZED, INTEGER = struct.Struct(">cI").pack, struct.Struct(">ci").pack
#: py-amqp writes larger integers with 64 bits.
LARGEST = 2**31 - 1


class NotPlain(Exception):
    """py-amqp has to encode this, or to refuse it."""


def serialize(kinds: list[tuple[str, str]], properties: dict[str, Any]) -> bytes:
    """`kinds` has the names and types of all properties, in the order of their flags."""
    flags, flag = 0, 1 << 15
    parts: list[bytes] = []
    try:
        for name, kind in kinds:
            value = properties.get(name)
            if value is not None:
                flags |= flag
                if kind == "s" and type(value) is str:  # a short string
                    data = value.encode()
                    parts += bytes((len(data),)), data
                elif kind == "o" and type(value) is int:  # an octet
                    parts.append(bytes((value,)))
                elif kind == "F" and type(value) is dict:
                    parts.append(field(value)[1:])  # a table, without the letter of its type
                else:
                    raise NotPlain
            flag >>= 1
    except ValueError:  # a surrogate, or a name or a number that does not fit into its byte
        raise NotPlain from None
    return flags.to_bytes(2, "big") + b"".join(parts)


def field(value: Any) -> bytes:
    """Encodes a value of a table or an array: the letter of its type, then its data. `V` stands for `None`."""
    kind = type(value)
    if kind is str:
        data = value.encode()
        return SIZED(b"S", len(data)) + data  # type: ignore[no-any-return]
    if kind is int and -LARGEST <= value <= LARGEST:
        return INTEGER(b"I", value)
    if kind is bool:
        return b"t\1" if value else b"t\0"
    if kind is dict:
        data = b"".join([key_of(key) + (b"V" if item is None else field(item)) for key, item in value.items()])
        return SIZED(b"F", len(data)) + data
    if kind is list or kind is tuple:
        data = b"".join([b"V" if item is None else field(item) for item in value])
        return SIZED(b"A", len(data)) + data
    raise NotPlain


@lru_cache(maxsize=256, typed=True)
def key_of(key: Any) -> bytes:
    if type(key) is not str:
        raise NotPlain
    data = key.encode()
    return bytes((len(data),)) + data
