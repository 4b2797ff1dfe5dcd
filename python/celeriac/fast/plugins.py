"""Reads the metadata of installed packages once, so that children, threads and greenlets need not.

Before 5.7, Celery scans all packages for each result backend. redis-py reads its own version for each connection.
"""

from __future__ import annotations

import sys
from contextlib import suppress
from functools import cache, lru_cache
from typing import Any

from celery.app import backends

from ..compat.patch import package_of


@cache
def install() -> None:
    """Scans now, so that children inherit the result, and again only with another `sys.path`."""
    scan = backends.load_extension_class_names
    if package_of(scan) == "celery":  # neither the app's function, nor the cache of 5.7
        cached = lru_cache(maxsize=8)(lambda namespace, _path: tuple(scan(namespace)))
        backends.load_extension_class_names = lambda namespace: cached(namespace, tuple(sys.path))
    with suppress(Exception):  # the first task reports it
        backends.load_extension_class_names("celery.result_backends")
        keep_redis_version()


def keep_redis_version() -> None:
    utils: Any = sys.modules.get("redis.utils")
    if package_of(getattr(utils, "get_lib_version", None)) == "redis":
        version = utils.get_lib_version()
        utils.get_lib_version = lambda: version
