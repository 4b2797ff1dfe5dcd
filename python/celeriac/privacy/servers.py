"""Completes the options of TLS, so that a connection verifies its server unless the app says otherwise.

The messenger gets its options from such a connection (`report/tls.py`), so both trust the same servers.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ..compat.patch import wrap

#: `ssl.CERT_NONE` and `ssl.CERT_REQUIRED`. gevent has to patch that module before anybody imports it.
NONE, REQUIRED = 0, 2
UNVERIFIED = (NONE, None, "none", "CERT_NONE")

REMEDIES = {
    "amqp": "in broker_use_ssl, set ca_certs to the server's authority and server_hostname to its name, "
    "or trust any server with cert_reqs=ssl.CERT_NONE",
    "redis": "in the URL, set ssl_ca_certs to the server's authority, "
    "or trust any name with ssl_check_hostname=false, or any server with ssl_cert_reqs=none",
}


class HostOfUrl(str):
    """A `server_hostname` from the URL, not from the app. Copies inherit it, so a failover must replace it."""


def for_amqp(given: Mapping[str, Any], host: str) -> dict[str, Any]:
    options = dict(given)
    if options.get("context"):  # py-amqp builds an `SSLContext` from this dict
        options["context"] = {"check_hostname": True, **options["context"]}
        checks_name = options["context"]["check_hostname"]
    else:
        if options.get("cert_reqs") is None:
            options["cert_reqs"] = REQUIRED
        checks_name = options["cert_reqs"] not in UNVERIFIED
    name = options.get("server_hostname", HostOfUrl())
    # kombu replaces localhost by 127.0.0.1 when it connects. That is no failover, so the name stays.
    if checks_name and isinstance(name, HostOfUrl) and (name, host) != ("localhost", "127.0.0.1"):
        options["server_hostname"] = HostOfUrl(host)
    return options


def for_redis(given: Mapping[str, Any]) -> dict[str, Any]:
    options = {"ssl_cert_reqs": REQUIRED, **given}
    if options["ssl_cert_reqs"] not in UNVERIFIED:
        # redis-py checks no name before its version 6, and an old kombu leaves this parameter as text.
        checks_name = options.get("ssl_check_hostname", True)
        options["ssl_check_hostname"] = bool(checks_name) and str(checks_name).lower() != "false"
    return options


def verifying(ssl: Any, transport: Any, host: str | None) -> Any:
    """A kombu connection's parameter `ssl`, with verification turned on where the app has not decided."""
    from kombu.transport import get_transport_cls

    # A host that is a URL is a Unix socket, or belongs to another transport.
    if not (ssl or transport in ("amqps", "rediss", "redisscluster")) or "://" in (host or ""):
        return ssl
    given = ssl if isinstance(ssl, Mapping) else {}
    driver = getattr(get_transport_cls(transport or "amqp"), "driver_type", None)
    if driver == "amqp":
        return for_amqp(given, host or "localhost")
    return for_redis(given) if driver == "redis" else ssl


def set_up_connection(original: Any, /, *args: Any, **params: Any) -> None:
    if "ssl" in params:  # as in all of kombu's own calls
        params["ssl"] = verifying(params["ssl"], params.get("transport"), params.get("hostname"))
    original(*args, **params)


def connect_or_advise(original: Any, connection: Any) -> Any:
    try:
        return original(connection)
    except Exception as error:
        if "CERTIFICATE_VERIFY_FAILED" in str(error) and (remedy := REMEDIES.get(connection.transport.driver_type)):
            if isinstance(error, OSError):
                error.strerror = f"{error.strerror}; {remedy}"
            else:
                error.args = (f"{str(error).rstrip('.')}; {remedy}",)
        raise


def set_up_result_store(original: Any, backend: Any, /, *args: Any, **kwargs: Any) -> None:
    original(backend, *args, **kwargs)
    if "ssl_cert_reqs" in backend.connparams:  # Celery demands it with TLS
        backend.connparams.update(for_redis(backend.connparams))


def change_connection(module: Any) -> None:
    wrap(module.Connection, "_init_params", set_up_connection)
    wrap(module.Connection, "_establish_connection", connect_or_advise)


#: The function that patches each of these modules when it is imported. `privacy/__init__.py` installs them.
CHANGES = {
    "celery.backends.redis": lambda module: wrap(module.RedisBackend, "__init__", set_up_result_store),
    "kombu.connection": change_connection,
}
