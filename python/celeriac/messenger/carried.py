"""The app's values on their way through the messenger, which passes them on unchanged.

Plain data travels as it is. Any other value is packed: it travels as kombu's JSON in a frozenset
(`crates/python/src/host/marshal.rs`). A value for a serializer with more types than JSON is sealed first: it is
pickled, and only the processes of this worker open it.
"""

from __future__ import annotations

import logging
import os
import pickle
from collections.abc import Callable
from contextlib import suppress
from enum import IntEnum
from functools import partial
from typing import Any

from kombu.utils import json

from ..plain import Packed, plain

#: The serializers that the messenger has.
NATIVE = (None, "", "json", "msgpack", "yaml")
SEALED = "celeriac.sealed"
#: Signs the pickles, so that no sender can have one loaded. Forked processes share it.
_key = os.urandom(32)


def is_plain(value: Any, depth: int = 16) -> bool:
    """Whether marshal, the messenger and JSON surely leave it as it is."""
    kind = type(value)
    if kind is list:
        return depth > 0 and all(is_plain(item, depth - 1) for item in value)
    if kind is dict:
        has_names = all(type(key) is str and key.isascii() and key != "__type__" for key in value)
        return has_names and is_plain(list(value.values()), depth)
    if kind is str:
        return bool(value.isascii())
    return value is None or kind in (bool, float) or (kind is int and value.bit_length() < 64)


def pack(value: Any, serializer: str | None = None) -> Any:
    """A value that the messenger sends with this serializer. It raises what kombu's JSON raises."""
    if is_plain(value) or (isinstance(value, IntEnum) and serializer in NATIVE):
        return value
    return Packed(json.dumps(value if serializer in NATIVE else seal(value)).encode())


def pack_each(values: dict[str, Any], serializer: str | None = None) -> dict[str, Any]:
    """Packs the fields of an event, for example. One that cannot be encoded is described, to save the rest."""
    packed = {}
    for name, value in values.items():
        try:
            packed[name] = pack(value, serializer)
        except (TypeError, ValueError):
            packed[name] = plain(value)
    return packed


def seal(value: Any) -> Any:
    if not is_plain(value):
        with suppress(Exception):  # JSON may still have a type that pickle refuses
            data = pickle.dumps(value)
            return {"__type__": SEALED, "__value__": (signature(data) + data).hex()}
    return value


def signature(data: bytes) -> bytes:
    import hmac  # it loads OpenSSL, which most workers do not need

    return hmac.digest(_key, data, "sha256")


def open_envelope(envelope: dict[str, Any]) -> Any:
    """kombu's hook for dicts, which also opens sealed values. Their first 32 bytes are the signature."""
    if envelope.get("__type__") != SEALED:
        return json.object_hook(envelope)
    from hmac import compare_digest

    signed = bytes.fromhex(envelope["__value__"])
    if not compare_digest(signed[:32], signature(signed[32:])):
        raise ValueError("this worker has not sealed the value")
    return pickle.loads(signed[32:])


loads: Callable[[bytes], Any] = partial(json.loads, object_hook=open_envelope)


def loads_leniently(data: bytes) -> Any:
    """Like `loads`, but falls back to plain JSON or text: a value that cannot be decoded must not lose the task."""
    try:
        return loads(data)
    except Exception as error:
        logging.getLogger("celery.worker").warning("Cannot decode a value, so it stays plain JSON: %.200r", error)
    with suppress(ValueError, RecursionError):
        return json.loads(data, object_hook=None)
    return data.decode()


def unpack(value: Any, decode: Callable[[bytes], Any] = loads) -> Any:
    """Decodes the packed parts of a value from the messenger, in place. It may be too deep for recursion."""
    root = [value]
    waiting: list[Any] = [root]
    while waiting:
        container = waiting.pop()
        for key, item in container.items() if type(container) is dict else enumerate(container):
            if type(item) is frozenset:
                container[key] = decode(*item)
            elif type(item) in (dict, list):
                waiting.append(item)
    return root[0]
