"""Celery's Redis backend on a cluster."""

from __future__ import annotations

from time import monotonic
from typing import Any
from urllib.parse import parse_qs, urlsplit

import redis
from celery.backends import redis as stock
from kombu.utils.url import maybe_sanitize_url

from . import urls
from .client import Client
from .cluster import cluster_of
from .connection import Connection, SSLConnection

#: After so many seconds without a state, a caller that waits asks whether its node is still the master.
SILENCE = 10.0


class ResultConsumer(stock.ResultConsumer):
    """Leaves a master that is replaced. One that is frozen, or whose host is gone, closes no connection."""

    #: The seconds that callers have waited in vain.
    waited = 0.0

    def on_state_change(self, *args: Any, **options: Any) -> None:
        self.waited = 0.0
        super().on_state_change(*args, **options)

    def drain_events(self, timeout: float | None = None) -> None:
        began = monotonic()
        super().drain_events(timeout)
        self.waited += monotonic() - began
        if connection := getattr(self._pubsub, "connection", None):
            is_replaced = connection.cluster.master not in (None, connection.node)
            if self.waited > SILENCE:
                self.waited, is_replaced = 0.0, connection.is_replaced()
            if is_replaced:
                with self.reconnect_on_error():
                    raise redis.ConnectionError("Another node of the Redis Cluster has the results")

    def _reconnect_pubsub(self) -> None:
        """Celery reads the results and then subscribes, so it would miss one that is stored in between."""
        super()._reconnect_pubsub()
        if keys := list(self.subscribed_to):
            for stored in filter(None, self.backend.mget(keys)):
                self.on_state_change(self.backend.decode_result(stored), None)


class Backend(stock.RedisBackend):
    ResultConsumer = ResultConsumer

    def __init__(self, *args: Any, url: str | None = None, **options: Any) -> None:
        super().__init__(*args, url=urls.normalised(url or f"{urls.PLAIN}://"), **options)

    def _add_global_keyprefix(self) -> None:
        self.global_keyprefix = prefix = urls.prefix_of(self.app.conf.result_backend_transport_options)
        prefix += "" if prefix[-1] in ":_-." else "_"
        for name in ("task_keyprefix", "group_keyprefix", "chord_keyprefix"):
            setattr(self, name, prefix + getattr(self, name))

    def _params_from_url(self, url: str, defaults: dict[str, Any]) -> dict[str, Any]:
        all_urls = url.split(";")
        scheme, _, rest = all_urls[0].partition(":")
        has_options = any(name.startswith("ssl_") for name in parse_qs(urlsplit(all_urls[0]).query))
        has_tls = scheme == urls.SECURE or has_options or "connection_class" in defaults
        defaults = {"ssl_cert_reqs": "required", **defaults} if has_tls else defaults
        return {
            **super()._params_from_url(f"{'rediss' if has_tls else 'redis'}:{rest}", defaults),
            "connection_class": SSLConnection if has_tls else Connection,
            "cluster": cluster_of(tuple(urls.nodes_of(all_urls)), self.global_keyprefix),
        }

    def _get_client(self) -> type[Client]:
        return Client

    def as_uri(self, include_password: bool = False) -> str:
        return ";".join(url if include_password else maybe_sanitize_url(url) for url in self.url.split(";"))
