"""Connections of redis-py that lead to the node which has the keys."""

from __future__ import annotations

import math
import ssl
from contextlib import suppress
from time import monotonic
from typing import Any

import redis

from .cluster import Cluster
from .refusals import ELSEWHERE, refusal_of
from .urls import Node

#: The seconds of silence after which other nodes are asked whether the master is replaced, and how many are asked.
SILENCE, WITNESSES = 2.0, 2
#: The seconds that a node has for each step, unless the app sets a timeout. Another node may know the master.
NODE_TIMEOUT = 5.0


class Dialing(redis.Connection):
    """Opens its socket to `node`. TLS verifies `host`, which may be another name."""

    host: str
    node: Node

    def _connect(self) -> Any:
        name = self.host
        self.host, self.port = self.node
        try:
            return super()._connect()
        finally:
            self.host = name


class Connection(redis.Connection):
    """`cluster` says where it leads. With `only`, it leads to that node."""

    def __init__(self, cluster: Cluster, only: Node | None = None, **options: Any) -> None:
        self.cluster, self.only, self.options, self.is_stale = cluster, only, options, False
        timeout = options.get("socket_connect_timeout") or NODE_TIMEOUT
        super().__init__(**{**options, "socket_connect_timeout": timeout})

    def _connect(self) -> Any:
        self.is_stale = False
        if self.only:
            return self.open(self.only)
        if known := self.cluster.master:
            try:
                return self.open(known)
            except OSError:
                if self.cluster.find_master(self.ask, self.cluster.nodes) == known:
                    raise
        return self.open(self.cluster.master or self.cluster.find_master(self.ask, self.cluster.nodes))

    def open(self, node: Node) -> Any:
        self.node = self.host, self.port = node
        try:
            try:
                return super()._connect()
            except ssl.SSLCertVerificationError:
                # A hosted cluster may name its nodes by address, and have a certificate only for the URL's host.
                self.host = self.cluster.given[0][0]
                return super()._connect()
        except OSError:
            self.cluster.doubt(node, is_well=False)
            raise

    def ask(self, node: Node) -> Any:
        timeout = self.socket_connect_timeout
        connection = self.kind()(self.cluster, node, **{**self.options, "socket_timeout": timeout})
        try:
            connection.send_command("CLUSTER", "SLOTS")
            return connection.read_response()
        finally:
            connection.disconnect()

    def kind(self) -> type[Connection]:
        """Not kombu's subclass, which reports each disconnect to its event loop."""
        return SSLConnection if isinstance(self, SSLConnection) else Connection

    def send_packed_command(self, *args: Any, **options: Any) -> None:
        if self.is_stale:
            self.disconnect()
        super().send_packed_command(*args, **options)

    def read_response(self, *args: Any, **options: Any) -> Any:
        try:
            # A subscriber has its own timeouts.
            if not self.only and options.get("disconnect_on_error", True):
                self.await_answer()
            return super().read_response(*args, **options)
        except redis.ResponseError as error:
            if (code := refusal_of(error, self.cluster.slot)) in ELSEWHERE:
                self.cluster.doubt(self.node, is_well=code != "CLUSTERDOWN")
                self.is_stale = True  # it stays open for now, because a pipeline has replies to read
            raise

    def await_answer(self) -> None:
        """Raises if another node replaces a silent master. One that is only busy may still run the command."""
        end = monotonic() + (self.socket_timeout or math.inf)
        try:
            while not self.can_read(timeout=min(SILENCE, max(end - monotonic(), 0.001))):
                if self.is_replaced() and not self.can_read(timeout=0):
                    raise redis.ConnectionError(f"Another node has replaced the silent master {self.host}:{self.port}")
                if monotonic() >= end:
                    raise redis.TimeoutError(f"Timeout reading from {self.host}:{self.port}")
        except BaseException:  # a time limit too: the next command must not get this one's reply
            self.disconnect()
            raise

    def is_replaced(self) -> bool:
        """Whether other nodes name another master."""
        others = [node for node in self.cluster.nodes if node != self.node][:WITNESSES]
        with suppress(redis.RedisError):
            return self.cluster.find_master(self.ask, others) != self.node
        return False


class SSLConnection(Connection, redis.SSLConnection, Dialing):
    pass
