"""Each kind of caller behind one blocking interface. `transaction()` within another is a savepoint."""

import asyncio
from contextlib import contextmanager, suppress
from importlib.util import find_spec
from urllib.parse import urlsplit

import django
import psycopg
import sqlalchemy
from celeriac import aio, postgres
from django.conf import settings
from django.db import connections, transaction
from psycopg.rows import dict_row
from sqlalchemy import orm
from sqlalchemy.ext import asyncio as async_alchemy

settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres"}})
django.setup()


class Rollback(Exception):
    pass


class Caller:
    depth = 0

    @contextmanager
    def transaction(self, commits=True):
        self.depth += 1
        try:
            with suppress(Rollback), self.block():
                yield
                if not commits:
                    raise Rollback
        finally:
            self.depth -= 1

    def send(self, signature, **options):
        return postgres.send_in(self.connection, signature, **options)

    def close(self):
        self.connection.close()


class Django(Caller):
    block = staticmethod(transaction.atomic)

    def __init__(self, url):
        parts, self.connection = urlsplit(url), django.db.connection
        login = {"USER": parts.username, "PASSWORD": parts.password, "HOST": parts.hostname, "PORT": parts.port}
        connections["default"].settings_dict.update(login, NAME=parts.path[1:])

    def execute(self, sql):
        with self.connection.cursor() as cursor:
            cursor.execute(sql)


class Psycopg(Caller):
    def __init__(self, url):
        options = {"row_factory": dict_row, "cursor_factory": psycopg.RawCursor, "prepare_threshold": None}
        self.connection = psycopg.connect(url, autocommit=True, **options)
        self.block, self.execute = self.connection.transaction, self.connection.execute


class Alchemy(Caller):
    def __init__(self, url, connect, driver="psycopg", **options):
        url = url.replace("postgresql:", f"postgresql+{driver}:")
        self.connection = connect(sqlalchemy.create_engine(url, poolclass=sqlalchemy.NullPool, **options))

    def block(self):
        return self.connection.begin() if self.depth == 1 else self.connection.begin_nested()

    def execute(self, sql):
        return self.connection.execute(sqlalchemy.text(sql))


class Async:
    def __init__(self):
        self.loop = asyncio.new_event_loop()

    def wait(self, awaitable):
        return self.loop.run_until_complete(awaitable)

    @contextmanager
    def inside(self, block):
        self.wait(block.__aenter__())
        try:
            yield
        except BaseException as error:
            self.wait(block.__aexit__(type(error), error, None))
            raise
        self.wait(block.__aexit__(None, None, None))

    def send(self, signature, **options):
        return self.wait(aio.send_in(self.connection, signature, **options))

    def close(self):
        self.wait(self.connection.close())
        self.loop.close()


class AsyncPsycopg(Async, Caller):
    def __init__(self, url):
        super().__init__()
        options = {"autocommit": True, "row_factory": dict_row, "prepare_threshold": None}
        self.connection = self.wait(psycopg.AsyncConnection.connect(url, **options))

    def block(self):
        return self.inside(self.connection.transaction())

    def execute(self, sql):
        self.wait(self.connection.execute(sql))


class AsyncAlchemy(Async, Alchemy):
    def __init__(self, url, connect, driver="asyncpg", **options):
        super().__init__()
        url = url.replace("postgresql:", f"postgresql+{driver}:")
        self.connection = connect(async_alchemy.create_async_engine(url, poolclass=sqlalchemy.NullPool, **options))
        if isinstance(self.connection, async_alchemy.AsyncConnection):
            self.wait(self.connection.start())

    def block(self):
        return self.inside(super().block())

    def execute(self, sql):
        self.wait(super().execute(sql))


def scoped(engine):
    return orm.scoped_session(orm.sessionmaker(engine))


def async_scoped(engine):
    return async_alchemy.async_scoped_session(async_alchemy.async_sessionmaker(engine), lambda: None)


#: Each opens a caller for a URL.
ALCHEMY = {
    "Session": lambda url, **options: Alchemy(url, orm.Session, **options),
    "scoped_session": lambda url, **options: Alchemy(url, scoped, **options),
    "Connection": lambda url, **options: Alchemy(url, sqlalchemy.Engine.connect, **options),
    "async_scoped_session": lambda url, **options: AsyncAlchemy(url, async_scoped, "psycopg", **options),
}
if find_spec("asyncpg"):
    ALCHEMY["AsyncSession"] = lambda url, **options: AsyncAlchemy(url, async_alchemy.AsyncSession, **options)
    ALCHEMY["AsyncConnection"] = lambda url, **options: AsyncAlchemy(url, async_alchemy.AsyncEngine.connect, **options)
for name in filter(find_spec, ("psycopg2", "pg8000")):
    ALCHEMY[name] = lambda url, driver=name, **options: Alchemy(url, orm.Session, driver, **options)
KINDS = {"Django": Django, "psycopg": Psycopg, "async psycopg": AsyncPsycopg, **ALCHEMY}
