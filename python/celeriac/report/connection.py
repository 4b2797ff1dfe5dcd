"""The connection to the broker."""

from __future__ import annotations

import os
from typing import Any

from kombu import Connection


def connection_facts(conn: Connection) -> dict[str, Any]:
    """As kombu resolved it: the URL and those to fail over to, and what is no part of a URL."""
    url = conn.as_uri(include_password=True)
    is_sqs = url.lower().startswith("sqs:")
    if is_sqs and conn.hostname is None:
        # kombu shows a missing host as localhost, but it stands for Amazon's endpoint.
        url = "".join(url.rsplit("localhost", 1))
    options = conn.transport_options
    if is_sqs:
        options = sqs_options(conn)
    elif url.lower().startswith("gcpubsub:"):
        options = pubsub_options(conn)
    return {
        "transport": conn.transport_cls,
        "url": url,
        "urls": list(conn.alt) or [url],
        "ssl": conn.ssl,
        "options": options,
        "heartbeat": conn.heartbeat,
        "connect_timeout": conn.connect_timeout,
        "login_method": conn.login_method,
        "failover_strategy": conn._failover_strategy,
    }


def pubsub_options(conn: Connection) -> dict[str, Any]:
    """The options with what Google's client takes from the environment, which the app may have changed."""
    options = dict(conn.transport_options)
    variables = {"emulator_host": "PUBSUB_EMULATOR_HOST", "credentials_file": "GOOGLE_APPLICATION_CREDENTIALS"}
    for name, variable in variables.items():
        options[f"{name} (use {variable})"] = options.get(name)
        options[name] = os.environ.get(variable) or None
    return options


def sqs_options(conn: Connection) -> dict[str, Any]:
    """The options with what boto3 takes from the environment: the parent does not see variables that the app sets."""
    import boto3

    options = dict(conn.transport_options)
    # kombu ignores these, and clients and workers have to agree. The parent logs them as unknown by their new names.
    for name in ("endpoint_url", "profile", "access_key_id", "secret_access_key", "session_token"):
        options[f"{name} (use AWS_{name.upper()})"] = options.pop(name, None)
    s3_endpoint = os.environ.get("AWS_ENDPOINT_URL_S3") or os.environ.get("AWS_ENDPOINT_URL")
    options.setdefault("s3_endpoint_url", s3_endpoint or None)
    options["region"] = options.get("region") or boto3.Session().region_name or "us-east-1"
    options["endpoint_url"] = os.environ.get("AWS_ENDPOINT_URL_SQS") or os.environ.get("AWS_ENDPOINT_URL") or None
    options["profile"] = os.environ.get("AWS_PROFILE") or None
    for name in ("access_key_id", "secret_access_key", "session_token"):
        options[name] = None if conn.userid else os.environ.get(f"AWS_{name.upper()}")
    return options
