"""Tasks with large and deep arguments."""

import time
import zlib
from collections.abc import Callable
from functools import reduce
from pathlib import Path
from typing import Any

import zstandard
from celery import Celery, signals
from kombu import compression, serialization

app = Celery("proj")
app.conf.update(accept_content=["json", "msgpack", "yaml", "pickle"], result_accept_content=["json"])
compression.register(zlib.compress, zlib.decompress, "application/x-own")
TIMEOUT = 100
SIZE = 15 << 20


@signals.task_received.connect
def received(**_: Any) -> None:
    """Makes each body go to the main process too."""


@app.task
def count(items: Any, gate: str = ".") -> int:
    while not Path(gate).exists():
        time.sleep(0.05)
    return len(items)


def outcome(result: Any) -> str:
    return repr(result.get(TIMEOUT, propagate=False))


def replace_encoder(name: str, change: Callable[[Any], Any]) -> None:
    """Edits what a serializer writes, for bodies that Python would write slowly or not at all."""
    content_type, encoding, encode = serialization.registry._encoders[name]
    serialization.register("edited", lambda body: change(encode(body)), None, content_type, encoding)


def send_list(gate: str, serializer: str = "json", protocol: int = 2, **options: Any) -> Any:
    """Sends about `SIZE` bytes of small numbers."""
    app.conf.task_protocol = protocol
    items = [1000] * (SIZE // {"json": 6, "msgpack": 3}[serializer])
    return count.apply_async([items, gate], serializer=serializer, task_id=gate, link_error=count.si(""), **options)


def send_nested(depth: int, task: str = "proj.count") -> Any:
    replace_encoder("json", lambda text: text.replace('"HERE"', "[" * depth + "]" * depth))
    return app.send_task(task, ["HERE"], serializer="edited")


def send_nested_by_protocol_1(serializer: str) -> Any:
    app.conf.task_protocol = 1
    innermost: list[Any] = []
    return count.apply_async([reduce(lambda inner, _: [inner], range(150), innermost)], serializer=serializer)


def send_too_large(task: str = "proj.count", **options: Any) -> Any:
    frames = zstandard.compress(b" " * (1 << 20)) * 1024
    compression.register(lambda body: zstandard.compress(body) + frames, None, "application/zstd")
    return app.send_task(task, [""], compression="application/zstd", **options)
