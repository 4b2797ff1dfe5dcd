"""For `export-config`: writes the app's result backend as the URL of a Rust program's store. `notes` gets warnings."""

from __future__ import annotations

import copy
import re
from typing import Any
from urllib.parse import quote, urlencode

from celery.backends.base import DisabledBackend
from celery.backends.rpc import RPCBackend

from ..postgres.address import DEFAULTS
from ..report.tls import redis_parameters
from ..report.transport_options import sentinel_kwargs
from ..report.values import Notes

#: A placeholder host, for a URL that shows only what the settings add (`crates/cli/src/export/settings.rs`).
ANY_HOST = "any.invalid"
#: The options of libpq that a Rust program reads besides those of TLS (`PASSED`), and those that the export lacks.
PASSED = {
    "application_name", "channel_binding", "connect_timeout", "gssencmode", "host", "load_balance_hosts", "options",
    "port", "target_session_attrs",
}  # fmt: skip
LACKING = {"hostaddr", "passfile", "password", "require_auth", "service"}
#: The arguments of redis-py that a Rust program reads too, with their settings and Celery's defaults.
SOCKETS = {
    "client_name": ("redis_client_name", None),
    "health_check_interval": ("redis_backend_health_check_interval", None),
    "socket_connect_timeout": ("redis_socket_connect_timeout", None),
    "socket_timeout": ("redis_socket_timeout", 120),
}


def result_url(app: Any, notes: Notes) -> str:
    """Empty if a Rust program has no such store."""
    try:
        backend = app.backend
    except Exception as error:
        notes.append(f"result_backend: it cannot be loaded ({type(error).__name__})")
        return ""
    if isinstance(backend, DisabledBackend):
        return ""
    if isinstance(backend, RPCBackend):
        return "rpc://"
    # The modules of these classes need packages that most apps lack.
    modules = {kind.__module__ for kind in type(backend).__mro__}
    url = ""
    if "celery.backends.redis" in modules:
        url = redis_url(app, backend.connparams, notes)
    elif "celeriac.postgres.results.backend" in modules:
        url = postgres_url(backend.address, notes)
    elif "django_celery_results.backends.database" in modules:
        url = django_url(backend, notes)
    elif "celery.backends.database" in modules and backend.url.startswith("postgresql"):
        url = sqlalchemy_url(backend, notes)
    if not url:
        notes.append(
            f"result_backend: a Rust program has no {type(backend).__name__} on this server, so it stores no results; "
            "it has Redis, rpc:// and PostgreSQL"
        )
    elif not type(backend).__module__.startswith(("celery.", "celeriac.", "django_celery_results.")):
        notes.append(f"result_backend: {type(backend).__name__} is Python code; Rust does what its base class does")
    return url


def any_result_url(app: Any) -> str:
    """A Redis URL with `ANY_HOST`, whose options a Rust program adds to a URL from its environment. Else empty."""
    url = result_url(app, notes=[])
    if not url.startswith(("redis", "sentinel")):
        return ""
    is_sentinel = url.startswith("sentinel")
    server = {"host": ANY_HOST, "port": None}
    given = {**(app.conf.redis_backend_use_ssl or {}), **server, **({"hosts": [server]} if is_sentinel else {})}
    return redis_url(app, given, notes=[])


def postgres_url(address: Any, notes: Notes) -> str:
    """The URL has the schema, wherever the app has set that."""
    if address.problem:
        notes.append(f"result_backend: it cannot be loaded ({address.problem})")
        return ""
    own = copy.copy(address)
    own.given = {**address.parameters, **({} if address.schema == DEFAULTS["schema"] else {"schema": address.schema})}
    return str(own.url(mask=None))


def sqlalchemy_url(backend: Any, notes: Notes) -> str:
    """Builds the URL anew, since SQLAlchemy accepts unescaped characters in a password that Rust's parser does not."""
    from sqlalchemy.engine import make_url

    url = make_url(backend.url)
    server = authority(url.username, url.password, url.host or "", url.port)
    given = backend.engine_options.get("connect_args") or {}
    conf = backend.app.conf
    options = {**url.query, **libpq_options(given, "database_engine_options", notes)}
    for part, given in (("table", conf.database_table_names), ("schema", conf.database_table_schemas)):
        options.update({f"{kind}_{part}": (given or {}).get(kind) for kind in ("task", "group")})
    return f"db+postgresql://{server}/{quote(url.database or '', safe='')}{query(options)}"


def django_url(backend: Any, notes: Notes) -> str:
    from django.db import connections, router

    connection = connections[router.db_for_write(backend.TaskModel)]
    if connection.vendor != "postgresql":
        return ""
    database = connection.settings_dict
    host, port = database["HOST"] or "/var/run/postgresql", database["PORT"]
    options = libpq_options(database["OPTIONS"], "DATABASES", notes)
    if role := database["OPTIONS"].get("assume_role"):
        escaped = re.sub(r"[\\\s]", r"\\\g<0>", role)
        options["options"] = f"{options.get('options', '')} -c role={escaped}".strip()
    if host.startswith("/") or "," in host:  # a Unix socket or a list of hosts goes into the query
        host, port, options = "", None, {"host": host, "port": port or None, **options}
    server = authority(database["USER"], database["PASSWORD"], host, port)
    return f"django-db+postgresql://{server}/{quote(str(database['NAME']), safe='')}{query(options)}"


def libpq_options(given: dict[str, Any], setting: str, notes: Notes) -> dict[str, Any]:
    """The options for the URL. It warns of `LACKING` and of `ssl` or `ssl_*`. The rest is for Django or the driver."""
    for name in sorted(name for name in given if name in LACKING or re.match("ssl($|_)", name)):
        notes.append(f"{setting}: {name}: give the program the whole URL in CELERIAC_RESULT_BACKEND")
    return {name: value for name, value in given.items() if name in PASSED or re.match("ssl[a-z]", name)}


def redis_url(app: Any, given: dict[str, Any], notes: Notes) -> str:
    """`given` are the arguments of redis-py's connections: with `path` for a Unix socket, with `hosts` for Sentinel."""
    transport = app.conf.result_backend_transport_options or {}
    if given.get("credential_provider"):
        notes.append("redis_backend_credential_provider: it is Python code; give the program a URL with a password")
    tls = {name: value for name, value in given.items() if name.startswith("ssl_")}
    # The TLS options as URL parameters. It gets no transport options, and its warnings are dropped.
    options = redis_parameters(tls, "redis_backend_use_ssl", transport={}, notes=[]) if tls else {}
    for name, (setting, default) in SOCKETS.items():
        if (value := given.get(name) or app.conf.get(setting)) and value != default:
            options[name] = float(value) if name.startswith("socket_") else value
    user, password, database = given.get("username"), given.get("password"), given.get("db") or 0
    if "path" in given:
        options.update(virtual_host=database)
        return f"redis+socket://{authority(user, password, '', None)}{quote(given['path'])}{query(options)}"
    if "hosts" in given:
        sentinels = sentinel_kwargs(transport.get("sentinel_kwargs") or {}, transport={}, notes=[])
        if tls_of_sentinels := sentinels.pop("ssl", None):
            sentinels.update(tls_of_sentinels, ssl=True)
        options.update({f"sentinel_{name}": value for name, value in sentinels.items()}, ssl=bool(tls) or None)
        options.update({name: transport.get(name) for name in ("master_name", "min_other_sentinels")})
    scheme = "sentinel" if "hosts" in given else "rediss" if tls else "redis"
    if "cluster" in given:
        scheme += "cluster"
        given = {"hosts": [{"host": host, "port": port} for host, port in given["cluster"].given]}
    servers = (authority(user, password, server["host"], server["port"]) for server in given.get("hosts", [given]))
    return ";".join(f"{scheme}://{server}/{database}{query(options)}" for server in servers)


def authority(user: Any, password: Any, host: str, port: Any) -> str:
    login = quote(user or "", safe="") + (f":{quote(password, safe='')}" if password else "")
    return (f"{login}@" if login else "") + (f"[{host}]" if ":" in host else host) + (f":{port}" if port else "")


def query(options: dict[str, Any]) -> str:
    given = {name: str(value).lower() if isinstance(value, bool) else value for name, value in options.items()}
    # `True` is `doseq`: a list repeats its name for each item.
    text = urlencode({name: value for name, value in given.items() if value is not None}, True, quote_via=quote)
    return f"?{text}" if text else ""
