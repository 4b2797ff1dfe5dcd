"""Keeps Django's tests from the real queue, where one of the project's databases is the broker.

On PostgreSQL, the broker *follows* the database: its URL becomes that of the test database, as a `Followed` string.
It is `memory://` while there is no test database, and for SQLite, whose test database has no file or is locked by the
test. Only a process that imports Django's test tools is affected. `is_of_django` says whether its tests are running.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Callable
from typing import Any
from urllib.parse import quote, unquote, urlencode

from .compat import imports
from .compat.patch import replace_directly, wrap
from .postgres.transactions.in_tests import Followed, is_of_django

MEMORY = "memory://"
SQLITE = re.compile(r"sqla(?:lchemy)?\+sqlite(?:\+\w+)?:///([^?]+)", re.IGNORECASE)
SQLALCHEMY_POSTGRES = re.compile(r"sqla(?:lchemy)?\+postgresql(?:\+\w+)?://[^/]*/([^?]+)", re.IGNORECASE)
POSTGRES = re.compile(r"postgres(ql)?(\+\w+)?://", re.IGNORECASE)

#: The NAME of each alias as the project has set it. The test runner overwrites that with the test database's name,
#: and the broker's URL still has the real one.
_real_names: dict[str, str] = {}


def install() -> None:
    imports.install({"django.test.utils": change_django})


def change_django(_: Any) -> None:
    from django.db.backends.base.creation import BaseDatabaseCreation

    note_real_names()
    for name in ("clone_test_db", "destroy_test_db"):
        wrap(BaseDatabaseCreation, name, disconnect_first)
    imports.install({"celery.app.base": change_celery, f"{__package__}.postgres.results.backend": change_store})


def note_real_names() -> None:
    """Reads the settings now. If Django has none yet, the first connection of each alias tells its name."""
    from django.conf import settings
    from django.db.backends.base.base import BaseDatabaseWrapper

    # If a test is the first to import the app, the runner has already put "test_" before each name.
    prefix = "test_" if is_of_django() else ""
    for alias, database in settings.DATABASES.items() if settings.configured else ():
        _real_names[alias] = str(database.get("NAME")).removeprefix(prefix)

    def __init__(connection: Any, *args: Any, **kwargs: Any) -> None:
        original(connection, *args, **kwargs)
        _real_names.setdefault(connection.alias, str(connection.settings_dict.get("NAME")))

    original = replace_directly(BaseDatabaseWrapper, __init__)


def disconnect_first(original: Callable[..., Any], creation: Any, /, *args: Any, **kwargs: Any) -> Any:
    """Closes the broker's connections, because PostgreSQL neither copies nor drops a database that has one."""
    if (module := sys.modules.get(f"{__package__}.postgres.broker")) and is_replaced(creation.connection):
        module.retire(creation.connection.settings_dict["NAME"])
    return original(creation, *args, **kwargs)


def change_celery(module: Any) -> None:
    from celery.app.amqp import AMQP
    from celery.app.utils import Settings

    for name in ("broker_url", "broker_read_url", "broker_write_url"):
        setattr(Settings, name, following(getattr(Settings, name)))
    module.Celery.pool = renewed(module.Celery.pool, "_pool", lambda app: app)
    AMQP.producer_pool = renewed(AMQP.producer_pool, "_producer_pool", lambda amqp: amqp.app)


def change_store(module: Any) -> None:
    """The result backend `postgresql://` follows its database too, and refuses calls without a test database."""

    def current_url(backend: Any) -> Any:
        return followed(backend.url and f"postgresql://{backend.url.partition('://')[2]}")

    module.Backend.current_url = current_url


def following(original: Any) -> property:
    return property(lambda conf: followed(original.__get__(conf)))


def renewed(original: Any, cache: str, app_of: Callable[[Any], Any]) -> property:
    """Celery creates a pool once, and keeps it in the attribute `cache`. This drops it whenever the broker moves.

    The broker moves when the runner creates or destroys a test database. A test that changes the setting itself keeps
    its pool, as in Celery.
    """

    def pool(owner: Any) -> Any:
        url = app_of(owner).conf.broker_write_url
        test_url = url if type(url) is Followed else None
        if test_url != vars(owner).get("celeriac_test_url"):
            owner.celeriac_test_url = test_url
            setattr(owner, cache, None)
        return original.__get__(owner)

    return property(pool)


def followed(url: Any) -> Any:
    """The broker's URL for Django's tests: a `Followed` in place of one that names a database of the project."""
    if not is_of_django() or not isinstance(url, str) or type(url) is Followed:
        return url
    from django.db import connections

    if path := SQLITE.match(url):
        names = (real_name(each) for each in connections.all() if each.vendor == "sqlite")
        return Followed(MEMORY) if os.path.realpath(path[1]) in map(os.path.realpath, names) else url
    if named := SQLALCHEMY_POSTGRES.match(url):
        names = (real_name(each) for each in connections.all() if each.vendor == "postgresql")
        return Followed(MEMORY) if unquote(named[1]) in names else url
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
        own = {option: given[option] for option in DEFAULTS if option in given}  # the broker's, such as `schema`
        return Followed(f"postgresql://?{urlencode({**parameters_of(replaced.settings_dict), **own}, quote_via=quote)}")
    return Followed(MEMORY) if databases else url


def parameters_of(database: dict[str, Any]) -> dict[str, str]:
    """The parameters of libpq for an entry of Django's `DATABASES`."""
    names = {"dbname": "NAME", "user": "USER", "password": "PASSWORD", "host": "HOST", "port": "PORT"}
    options = {name: value for name, value in database["OPTIONS"].items() if name != "assume_role"}
    texts = {name: value for name, value in options.items() if isinstance(value, (str, os.PathLike))}
    return {**texts, **{name: database[key] for name, key in names.items() if database[key]}}


def real_name(connection: Any) -> str:
    return _real_names.get(connection.alias, "")


def is_replaced(connection: Any) -> bool:
    """Whether the test runner has switched this connection to a test database."""
    return str(connection.settings_dict["NAME"]) != real_name(connection)
