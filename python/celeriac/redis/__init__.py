"""A Redis Cluster as a broker and a result backend. Importing `celeriac` adds the scheme `rediscluster`.

All keys of a broker or a store share one hash tag, so one node has them all, and kombu's and Celery's own code runs on
it. `crates/redis-client/src/cluster.rs` does the same in Rust. This module imports neither kombu nor redis-py, so it
may come before the patches of gevent or eventlet.

Each module uses only those that follow it:

    flower                  the lengths of the queues in Flower
    transport, backend      kombu's transport and Celery's backend, with these clients
    client                  repeats what a node has refused
    connection              connects to the node that has the keys
    cluster                 finds that node
    refusals, urls          what a node answers, and what an app may write
"""

from __future__ import annotations

from typing import Any

from ..compat import imports
from ..compat.patch import wrap
from . import flower, urls


def _register(module: Any) -> None:
    module.TRANSPORT_ALIASES.update(dict.fromkeys(urls.SCHEMES, f"{__name__}.transport:Transport"))


def _connect(original: Any, connection: Any, hostname: Any = "localhost", *args: Any, **kwargs: Any) -> None:
    is_list = isinstance(hostname, (list, tuple))
    if urls.is_cluster(hostname[0] if is_list and hostname else hostname):
        hostname = urls.normalised(";".join(hostname) if is_list else hostname)
    original(connection, hostname, *args, **kwargs)


def _register_backend(module: Any) -> None:
    def by_url(original: Any, backend: Any = None, *args: Any, **kwargs: Any) -> Any:
        return original(urls.normalised(backend) if urls.is_cluster(backend) else backend, *args, **kwargs)

    module.BACKEND_ALIASES.update(dict.fromkeys(urls.SCHEMES, f"{__name__}.backend:Backend"))
    wrap(module, "by_url", by_url)


_CHANGES = {
    "celery.app.backends": _register_backend,
    "flower.utils.broker": flower.change_broker,
    "kombu.connection": lambda module: wrap(module.Connection, "__init__", _connect),
    "kombu.transport": _register,
}


def install() -> None:
    imports.install(_CHANGES)
