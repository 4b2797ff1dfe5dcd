"""kombu's Redis transport on a cluster."""

from __future__ import annotations

from functools import partial
from queue import Empty
from time import sleep
from typing import Any

import redis
from kombu.transport import redis as stock
from kombu.utils.objects import cached_property

from . import urls
from .client import Repeating, RepeatingPipeline
from .cluster import Cluster, cluster_of
from .connection import Connection, SSLConnection
from .refusals import MOVING, refusal_of

#: The seconds between two attempts to pop a message while the slot moves.
PAUSE = 0.2
#: kombu leaves the keys of these two without the prefix, and so in another slot.
PREFIXED = [*stock.GlobalKeyPrefixMixin.PREFIXED_SIMPLE_COMMANDS, "EXISTS", "WATCH"]


class Pipeline(RepeatingPipeline, stock.PrefixedRedisPipeline):
    PREFIXED_SIMPLE_COMMANDS = PREFIXED


class Client(Repeating, stock.PrefixedStrictRedis):
    PREFIXED_SIMPLE_COMMANDS = PREFIXED

    def pipeline(self, transaction: bool = True, shard_hint: Any = None) -> Pipeline:
        arguments = self.connection_pool, self.response_callbacks, transaction, shard_hint
        return Pipeline(*arguments, global_keyprefix=self.global_keyprefix)


class Channel(stock.Channel):
    connection_class, connection_class_ssl = Connection, SSLConnection
    fanout_patterns: bool

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        if self.fanout_patterns and self.cluster.has_patterns is None:
            self.cluster.has_patterns = self.knows_patterns()
        self.fanout_patterns = bool(self.fanout_patterns and self.cluster.has_patterns)

    @cached_property
    def cluster(self) -> Cluster:
        given = self.connection.client
        listed = urls.nodes_of([url for url in given.alt if urls.is_cluster(url)])
        nodes = listed or [(given.hostname, given.port or urls.DEFAULT_PORT)]
        return cluster_of(tuple(nodes), urls.prefix_of(given.transport_options))

    def knows_patterns(self) -> bool:
        """A serverless Redis does not. `crates/redis/src/client/cluster.rs` asks the same, so all use one channel."""
        try:
            self.client.execute_command("PSUBSCRIBE")
        except redis.ResponseError as error:
            return "unknown command" not in str(error)
        return True

    def _get_client(self) -> Any:
        super()._get_client()  # checks the version of redis-py
        self.global_keyprefix = urls.prefix_of(self.connection.client.transport_options)
        return partial(Client, global_keyprefix=self.global_keyprefix)

    def _connparams(self, *args: Any, **options: Any) -> dict[str, Any]:
        return {**super()._connparams(*args, **options), "cluster": self.cluster}

    @cached_property
    def subclient(self) -> Any:
        client = self._create_client(asynchronous=True).pubsub()
        if not self.fanout_patterns:  # kombu sends `PSUBSCRIBE` even then
            client.psubscribe, client.punsubscribe = client.subscribe, client.unsubscribe
        return client

    def _brpop_read(self, **options: Any) -> Any:
        try:
            return super()._brpop_read(**options)
        except redis.ResponseError as error:
            if not (code := refusal_of(error, self.cluster.slot)):
                raise
            if code in MOVING:
                sleep(PAUSE)
                raise Empty from None
            if self._closing:
                raise Empty from None
            # An event loop watches this socket, so only its owner can replace it.
            raise redis.ConnectionError(f"The node of the Redis Cluster has answered {code}") from error


class Transport(stock.Transport):
    Channel = Channel
