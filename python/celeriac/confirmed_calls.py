"""Has RabbitMQ confirm the calls of a process that is no worker, unless the app sets `confirm_publish`.

Without that, a send into a connection that is already broken returns, and its task is lost. celeriac's worker has
confirms that cost less (`guards/confirms.py`).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from .compat import imports
from .privacy.wrapping import wrap

_is_worker = False


def install() -> None:
    imports.install({"celery.app.base": change_app, "celery.loaders.base": change_loader})


def change_app(module: Any) -> None:
    wrap(module.Celery, "connection_for_write", confirming)


def confirming(original: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
    connection = original(*args, **kwargs)
    if not _is_worker and connection.transport_cls in ("amqp", "amqps", "pyamqp"):
        connection.transport_options = {"confirm_publish": True, **connection.transport_options}
    return connection


def change_loader(module: Any) -> None:
    wrap(module.BaseLoader, "init_worker", as_worker)


def as_worker(original: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
    global _is_worker
    _is_worker = True
    return original(*args, **kwargs)
