"""Lets Flower show the lengths of the queues. It chooses its client by the scheme of the URL."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from . import urls


class Lengths:
    def __init__(self, app: Any) -> None:
        self.app = app

    async def queues(self, names: Iterable[str]) -> list[dict[str, Any]]:
        from asyncio import to_thread

        return await to_thread(self.read, list(names))

    def read(self, names: list[str]) -> list[dict[str, Any]]:
        with self.app.connection_for_read() as connection:
            channel = connection.ensure_connection(max_retries=0).default_channel
            return [{"name": name, "messages": channel._size(name)} for name in names]


def change_broker(module: Any) -> None:
    from celery import _state

    def __new__(cls: Any, broker_url: Any, *args: Any, **kwargs: Any) -> Any:
        if urls.is_cluster(broker_url):
            return Lengths(_state.get_current_app())
        return original(cls, broker_url, *args, **kwargs)

    original, module.Broker.__new__ = module.Broker.__new__, __new__
