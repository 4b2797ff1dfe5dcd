"""Examines the result backend for `celeriac check`. It stores no result, and creates no table, index or container."""

from __future__ import annotations

import os
import ssl
from collections.abc import Callable
from contextlib import closing
from textwrap import shorten
from time import monotonic
from typing import Any
from urllib.parse import unquote, urlsplit
from uuid import uuid4

from ..redis import refusals
from .redis_rights import Rehearsal

GRANT = "Grant them: the manual's page on security has the least privileges."
CORRECT = "Check result_backend, its credentials and its TLS options, and that its library is installed."
SHARE = "Give result_backend the broker's hosts, database and schema."
#: What the role lacks for the result store in PostgreSQL. It reads only catalogs, so it needs no permission.
MISSING_IN_POSTGRES = """
SELECT ARRAY(
    SELECT 'USAGE on the schema' WHERE NOT has_schema_privilege(own, 'USAGE')
    UNION ALL SELECT 'EXECUTE on its routines'
    WHERE EXISTS (SELECT FROM pg_proc WHERE pronamespace = own AND NOT has_function_privilege(oid, 'EXECUTE'))
    UNION ALL SELECT string_agg(privilege, ' ' ORDER BY privilege) || ' on ' || relname
    FROM pg_class, unnest('{SELECT, INSERT, UPDATE, DELETE}'::text[]) AS privilege
    WHERE relnamespace = own AND NOT has_table_privilege(oid, privilege)
        AND relname IN ('result', 'saved_group', 'chord', 'chord_part', 'awaited', 'replaced_state')
    GROUP BY relname)
FROM CAST(to_regnamespace('@schema@') AS oid) AS own"""
#: The most characters of an exception that are shown. An error about sentinels would list every connection pool.
LONGEST_ERROR = 300
#: The commands for chords (`celery/backends/redis.py`), with the number of their arguments after the key.
ORDERED_CHORDS = {"ZADD": 2, "ZCOUNT": 2, "ZRANGE": 2}
UNORDERED_CHORDS = {"RPUSH": 1, "LLEN": 0, "LRANGE": 2}
ALL_CHORDS = {"GET": 0, "SET": 1, "INCRBY": 1, "EXPIRE": 1, "DEL": 0}
#: Since 5.7, Celery counts the parts in scripts.
SCRIPTED_CHORDS = {"SISMEMBER": 1, "SADD": 1, "EXISTS": 0}
SCRIPTING = {"+evalsha": ("EVALSHA", "0" * 40, 0), "+script|load": ("SCRIPT", "LOAD", "return 0")}


class Store:
    """The findings so far. Its attributes are the answer that `crates/cli/src/check/store.rs` reads."""

    def __init__(self) -> None:
        self.server: str | None = None
        self.tls: str | None = None
        #: Each has a status, a subject, a message and advice.
        self.findings: list[tuple[str, str, str, str]] = []
        self.refuses_scripts = False

    def add(self, status: str, subject: str, message: str, advice: str = "") -> None:
        self.findings.append((status, subject, message, advice))

    def add_rights(self, subject: str, missing: list[str], severity: str) -> None:
        if missing:
            self.add(severity, subject, f"the user lacks these permissions: {', '.join(missing)}", GRANT)
        else:
            self.add("ok", subject, "the permissions suffice")

    def add_readable(self) -> None:
        self.add("ok", "connection", "connected, and results can be read")
        self.add("not_checked", "results", "only storing a result would show the permission to write")
        self.add("not_checked", "TLS", "the store's own library decides on it")


def examine_store(app: Any, timeout: float) -> dict[str, Any]:
    store = Store()
    try:
        backend = app.backend
        kinds = (f"{cls.__module__}.{cls.__name__}" for cls in type(backend).__mro__)
        examine = next((KINDS[kind] for kind in kinds if kind in KINDS), examine_other)
        examine(backend, store, timeout)
    except Exception as error:
        text = hide_password(f"{type(error).__name__}: {error}", app)
        # The cut is between words, because the later masking of passwords would not recognize half a URL.
        text = shorten(text, LONGEST_ERROR, placeholder=" ...", break_long_words=False, break_on_hyphens=False)
        store.add("error", "connection", text, refusals.REMEDY if refusals.shows_cluster(error) else CORRECT)
    return vars(store)


def hide_password(text: str, app: Any) -> str:
    """The error of a library may quote a password outside of its URL."""
    try:
        password = unquote(urlsplit(str(app.conf.result_backend)).password or "")
    except ValueError:
        return text
    return text.replace(f"'{password}'", "'**'").replace(f"={password}", "=**") if password else text


def examine_redis(backend: Any, store: Store, timeout: float) -> None:
    store.server = backend.as_uri()
    backend.connparams.update(socket_timeout=timeout, socket_connect_timeout=timeout, retry_on_timeout=False)
    # A `Rehearsal` tests commands by queueing them in a transaction that never runs, so it needs `MULTI`.
    redis = Rehearsal(backend._create_client(**backend.connparams).connection_pool)
    store.tls = tls_of(getattr(redis.socket, "context", None))
    if not redis.has_multi:
        store.add_rights("results", ["+multi"], "error")
        return
    # Unused keys for a result and for a chord's parts (".j"). `missing` gets rules in the syntax of Redis's ACLs.
    key, group = backend.get_key_for_task(str(uuid4())), backend.get_key_for_group(str(uuid4()), ".j")
    if refusals.shows_cluster(refusal := redis.refusal_of("EVAL", "return 0", 2, key, group)):
        store.add("error", "results", f"it is a Redis Cluster ({refusal})", refusals.REMEDY)
        return
    write, count = ("SETEX", 2) if backend.expires else ("SET", 1)
    missing = denied(redis, {"GET": 0, write: count}, key, backend.task_keyprefix)
    if redis.denies("PUBLISH", key, ""):
        missing.append(f"+publish &{text_of(backend.task_keyprefix)}*")
    # With all permissions, a replica or a server without free memory still refuses the write.
    if not missing and (refusal := redis.refusal_of(write, key, *[0] * count)):
        store.add("error", "results", f"Redis stores nothing: {refusal}", "Use a master that has free memory.")
        return
    store.add_rights("results", missing, "error")
    store.add_rights("chords", denied_for_chords(redis, backend, group), "warning")
    store.refuses_scripts = redis.denies_key(key)  # if so, the fast path `redis_results` is off


def denied_for_chords(redis: Any, backend: Any, group: bytes) -> list[str]:
    from celery.backends import redis as module

    counting = {**(ORDERED_CHORDS if backend._chord_zset else UNORDERED_CHORDS), **ALL_CHORDS}
    if not hasattr(module, "CHORD_PART_RETURN_LUA"):
        return denied(redis, counting, group, backend.group_keyprefix)
    missing = denied(redis, {**counting, **SCRIPTED_CHORDS}, group, backend.group_keyprefix)
    return missing + [rule for rule, words in SCRIPTING.items() if redis.denies(*words)]


def denied(redis: Any, commands: dict[str, int], key: bytes, prefix: bytes) -> list[str]:
    """The missing rules. Redis refuses a command and a key alike, so if all commands fail, the key's rule is added."""
    missing: list[str] = redis.denied_commands(commands, key)
    return [" ".join([*missing, f"~{text_of(prefix)}*"])] if len(missing) == len(commands) else missing


def text_of(key: bytes | str) -> str:
    return key.decode(errors="replace") if isinstance(key, bytes) else key


def tls_of(context: Any) -> str:
    if context is None:
        return "off"
    if context.verify_mode == ssl.CERT_NONE:
        return "unverified"
    return "verified" if context.check_hostname else "any_host"


def examine_database(backend: Any, store: Store, timeout: float) -> None:
    """Reads through a plain engine of SQLAlchemy, because a session of the backend would create the tables."""
    from celery.backends.database.session import SessionManager
    from sqlalchemy import inspect, select
    from sqlalchemy.engine import make_url

    url = make_url(backend.url)
    store.server = url.render_as_string(hide_password=True)
    # An SQLite URL with a host is left to the engine, which reports that mistake.
    if url.get_backend_name() == "sqlite" and not url.host and not is_file_there(url.database, store):
        return
    # From Celery 5.7, the backend's own manager passes each engine to the app's `database_engine_callback`.
    sessions = getattr(backend, "session_manager", None) or SessionManager()
    engine = sessions.get_engine(backend.url, **backend.engine_options)
    table = backend.task_cls.__table__
    with engine.connect() as connection:
        if not inspect(connection).has_table(table.name, schema=table.schema):
            store.add("ok", "connection", "connected")
            store.add("not_checked", "results", f"the table {table.name} does not exist yet; the worker creates it")
            return
        connection.execute(select(table).where(table.c.task_id == str(uuid4())))
    store.add_readable()


def is_file_there(path: Any, store: Store) -> bool:
    """Whether connecting to SQLite creates no file. Otherwise, it adds a finding."""
    if not path or str(path).startswith((":memory:", "file:")) or os.path.exists(path):
        return True
    if os.access(os.path.dirname(os.path.abspath(path)), os.W_OK):
        store.add("not_checked", "connection", f"{path} does not exist yet, and connecting would create it")
    else:
        store.add("error", "connection", f"{path} cannot be created", "Create its folder, and allow writing to it.")
    return False


def examine_django(backend: Any, store: Store, timeout: float) -> None:
    from django.db import connections

    # A subclass may have a model with other fields.
    results = backend.TaskModel._default_manager.all()
    connection = connections[results.db]
    store.server = "django-db"
    if connection.vendor == "sqlite" and not os.path.exists(name := connection.settings_dict["NAME"]):
        store.add("error", "connection", f"the database {name} does not exist", "Run Django's migrations.")
        return
    results.exists()
    store.add_readable()


def examine_postgres(backend: Any, store: Store, timeout: float) -> None:
    """Uses a connection of its own, because the backend's would install the schema."""
    from ..postgres import primary, schema
    from ..postgres.results import errors
    from ..postgres.results.location import SCHEME

    store.server = backend.as_uri()
    address = backend.address
    try:
        address.check()
        address.default_timeout = timeout
        with closing(primary.find(address, has_logged_in=False)) as link:
            deadline = monotonic() + timeout
            step, reason, _ = link.call(schema.script("state.sql"), False, False, deadline=deadline)
            missing = link.call(MISSING_IN_POSTGRES, deadline=deadline)[0] if step == "ready" else []
    except errors.OF_CONNECTION as error:
        raise errors.of_store(error) from None
    store.add("ok", "connection", "connected" if link.process else "connected through a pooler, so callers poll")
    if step == "ready":
        store.add_rights("results", missing, "error")
    elif step == "install":
        store.add("ok", "schema", f"its first use installs or updates the schema {address.schema}")
    else:
        store.add("error", "schema", reason)
    if not backend.shares_broker():
        store.add("not_checked", "TLS", "libpq decides on it by sslmode")
        if SCHEME.match(str(backend.app.conf.broker_write_url)):
            store.add("warning", "commits", "it is not the broker's schema, so a task's end takes several", SHARE)


def examine_by_reading(backend: Any, store: Store, timeout: float) -> None:
    store.server = type(backend).__name__
    backend.get(backend.get_key_for_task(str(uuid4())))
    store.add_readable()


def examine_folder(backend: Any, store: Store, timeout: float) -> None:
    store.server = backend.url  # the backend's constructor has already tested the folder
    store.add("ok", "results", "the backend has written, read and deleted its test file")


def examine_rpc(backend: Any, store: Store, timeout: float) -> None:
    store.add("ok", "results", "rpc:// sends them through the broker")


def examine_disabled(backend: Any, store: Store, timeout: float) -> None:
    store.add("ok", "results", "the app stores none")


def examine_other(backend: Any, store: Store, timeout: float) -> None:
    # The URL is not shown, because it may hold a secret key in any place.
    store.server = type(backend).__name__
    store.add("not_checked", "connection", "using this backend may change the store; it is the same as with Celery")


#: By the class of the backend, or a base of it.
KINDS: dict[str, Callable[[Any, Store, float], None]] = {
    "celeriac.postgres.results.backend.Backend": examine_postgres,
    "celery.backends.base.DisabledBackend": examine_disabled,
    "celery.backends.database.DatabaseBackend": examine_database,
    "celery.backends.elasticsearch.ElasticsearchBackend": examine_by_reading,
    "celery.backends.filesystem.FilesystemBackend": examine_folder,
    "celery.backends.redis.RedisBackend": examine_redis,
    "celery.backends.rpc.RPCBackend": examine_rpc,
    "celery.backends.s3.S3Backend": examine_by_reading,
    "django_celery_results.backends.database.DatabaseBackend": examine_django,
}
