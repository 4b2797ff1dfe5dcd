"""Keeps Django's tests from the real queue, where one of the project's databases is the broker.

The broker follows a database in PostgreSQL to its test database. It is `memory://` while the tests have none, and for
SQLite, whose test database has no file or is locked by the test. Only a process with Django's test tools changes.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Callable
from functools import wraps
from typing import Any
from urllib.parse import quote, urlencode

from .compat import imports
from .postgres.transactions.in_tests import Followed, is_of_django

MEMORY = "memory://"
SQLITE = re.compile(r"sqla(?:lchemy)?\+sqlite(?:\+\w+)?:///([^?]+)", re.IGNORECASE)
POSTGRES = re.compile(r"postgres(ql)?(\+psycopg)?://", re.IGNORECASE)

#: The name of each alias's database before the runner has replaced it.
_real_names: dict[str, str] = {}


def install() -> None:
    imports.install({"django.test.utils": change_django})


def change_django(_: Any) -> None:
    from django.conf import settings
    from django.db.backends.base.base import BaseDatabaseWrapper
    from django.db.backends.base.creation import BaseDatabaseCreation

    for alias, database in settings.DATABASES.items() if settings.configured else ():
        name = str(database.get("NAME"))
        # A test may be the first to import the app.
        _real_names[alias] = name.removeprefix("test_") if is_of_django() else name
    original = BaseDatabaseWrapper.__init__

    @wraps(original)
    def init(connection: Any, *args: Any, **kwargs: Any) -> None:
        original(connection, *args, **kwargs)
        _real_names.setdefault(connection.alias, str(connection.settings_dict.get("NAME")))

    BaseDatabaseWrapper.__init__ = init
    for name in ("clone_test_db", "destroy_test_db"):
        setattr(BaseDatabaseCreation, name, after_leaving(getattr(BaseDatabaseCreation, name)))
    imports.install({"celery.app.base": change_celery})


def after_leaving(original: Callable[..., Any]) -> Callable[..., Any]:
    """PostgreSQL neither copies nor drops a database that has a connection."""

    @wraps(original)
    def method(creation: Any, *args: Any, **kwargs: Any) -> Any:
        name = creation.connection.settings_dict["NAME"]
        if (module := sys.modules.get(f"{__package__}.postgres.broker")) and is_replaced(creation.connection):
            module.retire(name)
        return original(creation, *args, **kwargs)

    return method


def change_celery(module: Any) -> None:
    from celery.app.amqp import AMQP
    from celery.app.utils import Settings

    for name in ("broker_url", "broker_read_url", "broker_write_url"):
        setattr(Settings, name, following(getattr(Settings, name)))
    module.Celery.pool = renewed(module.Celery.pool, "_pool", lambda app: app)
    AMQP.producer_pool = renewed(AMQP.producer_pool, "_producer_pool", lambda amqp: amqp.app)


def following(original: Any) -> property:
    return property(lambda conf: followed(original.__get__(conf)))


def renewed(original: Any, cache: str, app_of: Callable[[Any], Any]) -> property:
    """A pool is for one URL."""

    def pool(owner: Any) -> Any:
        url = app_of(owner).conf.broker_write_url
        # A test may have changed the setting itself, which never moves Celery's pools.
        moved = url if type(url) is Followed else None
        if vars(owner).get("celeriac_followed") != moved:
            vars(owner).update({"celeriac_followed": moved, cache: None})
        return original.__get__(owner)

    return property(pool)


def followed(url: Any) -> Any:
    if not is_of_django() or not isinstance(url, str) or type(url) is Followed:
        return url
    from django.db import connections

    if path := SQLITE.match(url):
        names = (real_name(each) for each in connections.all() if each.vendor == "sqlite")
        return Followed(MEMORY) if os.path.realpath(path[1]) in map(os.path.realpath, names) else url
    if not POSTGRES.match(url):
        return url
    from .postgres.address import DEFAULTS, read_url

    try:
        given = read_url(url)
    except ValueError:  # the transport reports it
        return url
    # The hosts may differ, as a pooler's does from its server's. A wrong match only keeps a task within the tests.
    name = given.get("dbname") or os.environ.get("PGDATABASE") or given.get("user")
    databases = [each for each in connections.all() if each.vendor == "postgresql" and real_name(each) == name]
    if replaced := next(filter(is_replaced, databases), None):
        own = {option: given[option] for option in DEFAULTS if option in given}
        return Followed(f"postgresql://?{urlencode({**parameters_of(replaced.settings_dict), **own}, quote_via=quote)}")
    return Followed(MEMORY) if databases else url


def parameters_of(database: dict[str, Any]) -> dict[str, str]:
    """Those of libpq."""
    names = {"dbname": "NAME", "user": "USER", "password": "PASSWORD", "host": "HOST", "port": "PORT"}
    options = {name: value for name, value in database["OPTIONS"].items() if name != "assume_role"}
    texts = {name: value for name, value in options.items() if isinstance(value, (str, os.PathLike))}
    return {**texts, **{name: database[key] for name, key in names.items() if database[key]}}


def real_name(connection: Any) -> str:
    return _real_names.get(connection.alias, "")


def is_replaced(connection: Any) -> bool:
    return str(connection.settings_dict["NAME"]) != real_name(connection)
