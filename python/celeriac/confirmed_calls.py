"""Has RabbitMQ confirm the calls of a process that is no worker, unless the app sets `confirm_publish`.

Without that, a send into a connection that is already broken returns, and its task is lost. celeriac's worker has
confirms that cost less (`guards/confirms.py`).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from .compat import imports
from .compat.patch import wrap

_is_worker = False


def install() -> None:
    imports.install(
        {"celery.app.amqp": change_pool, "amqp.channel": change_channel, "celery.loaders.base": change_loader}
    )


def change_pool(module: Any) -> None:
    """Only the pool of producers gets confirms. A consumer that sent would hang, waiting within its own wait."""
    original = module.AMQP.producer_pool

    def producer_pool(amqp: Any) -> Any:
        if amqp._producer_pool is None and not _is_worker:
            connection = amqp.app.connection_for_write()
            if connection.transport_cls in ("amqp", "amqps", "pyamqp"):
                connection.transport_options = {"confirm_publish": True, **connection.transport_options}
                limit = amqp.app.pool.limit  # creating the app's pool sets the limit of all new pools
                amqp._producer_pool = module.pools.producers[connection]
                amqp._producer_pool.limit = limit
        return original.__get__(amqp)

    module.AMQP.producer_pool = property(producer_pool)


def change_channel(module: Any) -> None:
    wrap(module.Channel, "basic_publish_confirm", in_turn)


def in_turn(original: Callable[..., Any], channel: Any, *args: Any, **kwargs: Any) -> Any:
    """Publishes under a lock: threads or greenlets may share a producer, but only one can read its confirms."""
    from threading import RLock

    with vars(channel).setdefault("celeriac_turn", RLock()):
        return original(channel, *args, **kwargs)


def change_loader(module: Any) -> None:
    wrap(module.BaseLoader, "init_worker", as_worker)


def as_worker(original: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
    global _is_worker
    _is_worker = True
    return original(*args, **kwargs)
