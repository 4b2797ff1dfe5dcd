"""Finds the node of a cluster that has the keys, and remembers the nodes for all connections of a process."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import cache
from typing import Any

import redis
from kombu.utils.encoding import bytes_to_str
from redis.crc import key_slot

from .urls import Node

#: How many of the nodes that the cluster has named are remembered.
REMEMBERED = 12

#: Returns a node's answer to `CLUSTER SLOTS`.
Ask = Callable[[Node], Any]


class Cluster:
    """It needs no lock, since each change is one assignment, and a wrong master says so."""

    def __init__(self, given: tuple[Node, ...], prefix: str) -> None:
        self.given, self.slot = given, key_slot(prefix.encode())
        #: The nodes to ask, in this order. Those of the URL always stay, since a name may outlast all addresses.
        self.nodes = list(given)
        self.master: Node | None = None
        #: Whether it knows `PSUBSCRIBE`, once it has been asked.
        self.has_patterns: bool | None = None

    def __repr__(self) -> str:
        return f"<cluster of {', '.join(f'{host}:{port}' for host, port in self.given)}>"

    def doubt(self, node: Node, is_well: bool) -> None:
        """Has the next connection ask for the master. A node that is not well is asked last."""
        if self.master == node:
            self.master = None
        if not is_well:
            self.nodes = sorted(self.nodes, key=lambda other: other == node)

    def find_master(self, ask: Ask, nodes: Iterable[Node]) -> Node:
        """The master that the first of these nodes names."""
        errors: list[Exception] = []
        for node in nodes:
            try:
                if named := self.named_in(ask(node), node[0]):
                    self.nodes = list(dict.fromkeys([*named[:2], *self.given, *named[2:REMEMBERED]]))
                    self.master = named[0]
                    return named[0]
                errors.append(redis.ConnectionError(f"no node serves slot {self.slot}, says {node[0]}:{node[1]}"))
            except redis.RedisError as error:
                errors.append(error)
            self.doubt(node, is_well=False)
        # A refused login or command keeps its class, so that callers tell it from an outage.
        if len(set(map(type, errors))) == 1:
            raise errors[0]
        raise redis.ConnectionError(f"No node of the Redis Cluster names a master: {'; '.join(map(str, errors))}")

    def named_in(self, slots: Any, asked: str) -> list[Node]:
        """The master of the keys, its replicas, and then the other nodes. It is empty if no node has the keys."""
        own: list[Node] = []
        others: list[Node] = []
        for first, last, *nodes in slots:
            # A node that does not know its own address leaves it empty.
            named = [(bytes_to_str(host) or asked, port) for host, port, *_ in nodes]
            (own if first <= self.slot <= last else others).extend(named)
        return list(dict.fromkeys(own + others)) if own else []


@cache
def cluster_of(nodes: tuple[Node, ...], prefix: str) -> Cluster:
    return Cluster(nodes, prefix)
