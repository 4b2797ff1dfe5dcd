"""`celeriac export-config` collects the app's settings for Rust programs. `crates/cli/src/export.rs` writes them."""

from __future__ import annotations

import math
import os
from functools import partial
from typing import Any

from celery.utils.log import get_logger

from .. import versions
from ..plain import plain
from ..redis.urls import PLAIN, SCHEMES, is_cluster, prefix_of
from ..report.connection import connection_facts
from ..report.settings import setting_facts
from ..report.values import Notes
from . import monitor
from .deployment import places_of
from .link import Link
from .result_url import ANY_HOST, any_result_url, result_url
from .routes import routes_of
from .twins import twin_of


def run(app: Any, words: list[str]) -> None:
    """`words` are the command and its arguments. Calls that get `[]` in place of `notes` discard their warnings."""
    app.loader.import_default_modules()
    notes: Notes = []
    forget_this_machine()
    export = {
        # This comes first, because it adds the queues of the routes to the app's.
        "routes": routes_of(app, notes),
        "tasks": queues_of(app),
        # The options of each task, for a Rust task of the same name.
        "twins": {name: twin_of(task, notes) for name, task in app.tasks.items() if not name.startswith("celery.")},
        "result_backend": setting_facts(app, [])["conf"]["result_backend"],
        "settings": settings_of(app, notes),
        "any_connection": any_connection(app),
        "any_result_url": any_result_url(app),
        "not_exported": notes,
    }
    # `monitor.facts` is the start message that describes the app. `None` is its name for a scheduler.
    link = Link("export-messenger", {**monitor.facts(app, words, None), "export": plain(export)}, get_logger(__name__))
    link.serve_command()


def forget_this_machine() -> None:
    """Removes the variables with cloud identities and proxies: the Rust program reads those of its own machine."""
    for name in list(os.environ):
        is_local = name.startswith(("AWS_", "GOOGLE_", "GRPC_", "PUBSUB_")) or name.lower().endswith("_proxy")
        if is_local and not name.endswith("_REGION"):
            del os.environ[name]


def queues_of(app: Any) -> dict[str, str]:
    places = {name: places_of(app, {"task": name}) for name in app.tasks if not name.startswith("celery.")}
    return {name: found[0] for name, found in places.items() if found}  # the first place is the queue's name


def any_connection(app: Any) -> dict[str, Any]:
    """The connection for a placeholder host. It shows which options the settings add to any broker URL.

    A Rust program that gets another URL from its environment needs these, but not the options in the app's own URL.
    """
    driver = app.connection_for_write().transport.driver_type
    scheme = connection_facts(app.connection_for_write, [])["url"].partition(":")[0]
    kind = scheme if scheme in ("sentinel", "postgres", "postgresql") else PLAIN if scheme in SCHEMES else driver
    if kind not in ("amqp", "redis", PLAIN, "sentinel", "postgres", "postgresql"):
        return connection_facts(app.connection_for_write, [])
    url = f"{kind}://{ANY_HOST}"
    if driver == "postgresql" and app.conf.broker_use_ssl:
        # `broker_use_ssl` is refused without `sslmode` in the URL, and it demands TLS for any address.
        url += f"?sslmode={app.connection_for_write().transport.address.given.get('sslmode', 'verify-full')}"
    return connection_facts(partial(app.connection_for_write, url), [])


def settings_of(app: Any, notes: Notes) -> dict[str, Any]:
    """The settings by their names in a Rust program. `notes` gets a warning for each that the program cannot follow."""
    conf: dict[str, Any] = setting_facts(app, [])["conf"]
    options = conf["result_backend_transport_options"] or {}
    conf["result_global_keyprefix"] = options.get("global_keyprefix")
    if is_cluster(app.conf.result_backend):
        conf["result_global_keyprefix"] = prefix_of(options)
    conf["result_chord_ordered"] = options.get("result_chord_ordered")
    conf["result_backend"] = result_url(app, notes)
    if conf["result_backend_max_retries"] == math.inf:
        conf["result_backend_max_retries"] = None

    reading, writing = connection_facts(app.connection_for_read, []), connection_facts(app.connection_for_write, [])
    if reading["url"] != writing["url"]:
        notes.append("broker_read_url: a Rust program has one broker, and gets that of broker_write_url")
    if writing["credential_provider"]:
        notes.append("credential_provider: it is Python code; give the program a URL with a password")
    if conf["security_key"] or conf["task_serializer"] == "auth":
        notes.append("security_key: a Rust program neither signs messages nor reads signed ones")
    if conf["task_protocol"] != 2:
        notes.append("task_protocol: a Rust program sends version 2")
    if app.conf.result_chord_retry_interval != 1 and conf["result_backend"].startswith("db+"):
        notes.append("result_chord_retry_interval: a Rust worker looks at a chord every second")
    for name in ("result_chord_expires", "result_failure_expires") if versions.IS_5_7 else ():
        if app.conf.get(name) is not None:
            notes.append(f"{name}: a Rust worker uses result_expires instead")
    if conf["task_serializer"] == "pickle":
        notes.append('task_serializer: Rust reads no pickle, so give each task that moves serializer="json"')
    if conf["result_serializer"] == "pickle":
        notes.append("result_serializer: Rust writes JSON instead, which this app cannot read")
    if app.conf.task_inherit_parent_priority:
        notes.append("task_inherit_parent_priority: a step after a Rust task has only its own priority")
    return conf
