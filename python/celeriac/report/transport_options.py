"""Reports `broker_transport_options` to the messenger (Rust), as kombu reads them for each kind of broker.

A *reader* converts one option to the form that Rust reads, and adds warnings to `notes`.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import Any

from kombu import Connection

from .settings import HEARTBEAT
from .tls import TRUST_DEFAULTS, redis_parameters, weakness
from .values import LIMIT, Notes, Reader, normalised, simple, timeout

#: The orders in which the messenger can serve the queues of Redis (`kombu/utils/scheduling.py`).
ORDERS = ("round_robin", "sorted", "priority")


def transport_options(conn: Connection, scheme: str, notes: Notes) -> dict[str, Any]:
    """The options of a connection whose URL has this scheme."""
    if scheme == "sqs":
        return sqs_options(conn)
    if scheme == "gcpubsub":
        return pubsub_options(conn)
    options = dict(conn.transport_options)
    if scheme == "sentinel" and isinstance(options.get("sentinel_kwargs"), Mapping):
        options["sentinel_kwargs"] = sentinel_kwargs(options["sentinel_kwargs"], options, notes)
    options.pop(TRUST_DEFAULTS, None)  # `tls.py` has already applied it to the list of trusted CAs
    readers: dict[str, Any] = REDIS if scheme.startswith(("redis", "sentinel")) else {"heartbeat": HEARTBEAT}
    if scheme.startswith("postgres"):
        readers = {**readers, "queue_order_strategy": queue_order}
    return normalised(simple(options), readers, notes, "broker_transport_options: ")


def sentinel_kwargs(given: Mapping[str, Any], transport: Mapping[str, Any], notes: Notes) -> dict[str, Any]:
    """The arguments of `redis.Redis` for the sentinels themselves. Those of TLS count only with `ssl`."""
    tls = {name: value for name, value in given.items() if name.startswith("ssl_")}
    others = {name: value for name, value in given.items() if name not in tls and name != "ssl"}
    setting = "broker_transport_options: sentinel_kwargs"
    if given.get("ssl"):
        return {**others, "ssl": redis_parameters(tls, setting, transport, notes)}
    if any(tls.values()):
        notes.append(weakness(setting, "the connections to the sentinels are not encrypted", "ssl=True"))
    return others


def priority_steps(name: str, value: Any, notes: Notes) -> Any:
    """Sorts the steps. Each names a Redis list whatever their order, so the worker still finds every message."""
    if not isinstance(value, list) or not all(isinstance(step, int) for step in value):
        return value
    if value != sorted(value):
        notes.append(f"{name}: the steps are served in ascending order")
    # No priority reaches a higher step.
    return sorted({step for step in value if step <= 255})


def queue_order(name: str, value: Any, notes: Notes) -> Any:
    if value in ORDERS:
        return value
    if value:
        notes.append(f"{name}: {value!r} is not supported, so the queues are served by round_robin")
    return None


def fanout_prefix(name: str, value: Any, notes: Notes) -> str | bool:
    return value if value and isinstance(value, str) else bool(value)


def truth(name: str, value: Any, notes: Notes) -> bool:
    """Unlike an absent option, `None` is false."""
    return bool(value)


def restore_limit(name: str, value: Any, notes: Notes) -> Any:
    return LIMIT(name, value, notes) or None  # `LIMIT` reads a whole number, and 0 counts as unset


def numbered(name: str, value: Any, notes: Notes) -> Any:
    """Options of a socket, whose keys are numbers."""
    return {str(key): item for key, item in value.items()} if isinstance(value, Mapping) else value


#: As `kombu/transport/redis.py` reads them.
REDIS: dict[str, Reader] = {
    "fanout_patterns": truth,
    "fanout_prefix": fanout_prefix,
    "health_check_interval": timeout,
    "min_other_sentinels": LIMIT,
    "priority_steps": priority_steps,
    "queue_order_strategy": queue_order,
    "sentinel_fanout_compat": truth,
    "socket_connect_timeout": timeout,
    "socket_keepalive": truth,
    "socket_keepalive_options": numbered,
    "socket_timeout": timeout,
    "unacked_mutex_expire": timeout,
    "unacked_restore_limit": restore_limit,
    "visibility_timeout": timeout,
}


def pubsub_options(conn: Connection) -> dict[str, Any]:
    """The options with what Google's client takes from the environment, which the app may have changed."""
    options = dict(simple(conn.transport_options))
    variables = {
        "emulator_host": "PUBSUB_EMULATOR_HOST",
        "credentials_file": "GOOGLE_APPLICATION_CREDENTIALS",
        "ssl_roots_file": "GRPC_DEFAULT_SSL_ROOTS_FILE_PATH",
    }
    for name, variable in variables.items():
        # Only the variable counts. A given option is renamed, so the messenger's warning of it names the variable.
        options[f"{name} (use {variable})"] = options.get(name)
        options[name] = os.environ.get(variable) or None
    # gRPC reads the first of these variables that is set.
    for names in (("grpc_proxy", "https_proxy", "http_proxy"), ("no_grpc_proxy", "no_proxy")):
        options[f"{names[0]} (use the variable)"] = options.get(names[0])
        options[names[0]] = next((os.environ[name] for name in names if name in os.environ), "")
    return options


def sqs_options(conn: Connection) -> dict[str, Any]:
    """The options with what boto3 takes from the environment, which the app may have changed."""
    import boto3

    options = dict(simple(conn.transport_options))
    # kombu ignores these options, so the messenger must too. It warns of unknown ones, so the new names advise.
    for name in ("ca_bundle", "endpoint_url", "profile", "access_key_id", "secret_access_key", "session_token"):
        options[f"{name} (use AWS_{name.upper()})"] = options.pop(name, None)
    s3_endpoint = os.environ.get("AWS_ENDPOINT_URL_S3") or os.environ.get("AWS_ENDPOINT_URL")
    options.setdefault("s3_endpoint_url", s3_endpoint or None)
    options["region"] = options.get("region") or boto3.Session().region_name or "us-east-1"
    options["endpoint_url"] = os.environ.get("AWS_ENDPOINT_URL_SQS") or os.environ.get("AWS_ENDPOINT_URL") or None
    options["ca_bundle"] = os.environ.get("AWS_CA_BUNDLE") or None
    client = options["client-config"] = dict(options.get("client-config") or {})
    for name in ("use_fips_endpoint", "use_dualstack_endpoint"):
        if client.get(name) is None and (text := os.environ.get(f"AWS_{name.upper()}")):
            client[name] = text.lower() == "true"
    options["profile"] = os.environ.get("AWS_PROFILE") or None
    for name in ("access_key_id", "secret_access_key", "session_token"):
        options[name] = None if conn.userid else os.environ.get(f"AWS_{name.upper()}")
    return options
