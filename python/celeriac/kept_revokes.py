"""Stores the revokes and the pauses of queues that this process sends, for workers that start later.

`crates/worker/src/control/kept.rs` describes the store. Importing the package installs this, before or after Celery.
"""

from __future__ import annotations

import time
from contextlib import nullcontext, suppress
from functools import wraps
from typing import Any

from .compat import imports
from .compat.own_settings import own_flag

REVOKING = ("revoke", "terminate", "revoke_by_stamped_headers")
KEPT = (*REVOKING, "pause_queue", "resume_queue")
#: The prefixes of Redis keys. A worker uses the first that its user may write (`crates/redis/src/namespace.rs`).
NAMESPACES = ("celeriac.", "_kombu.binding_celeriac.", "_kombu.binding._celeriac.")
#: The most notes of a ledger, which drops the oldest. It equals `MAX_NOTES` in `crates/broker/src/ledger.rs`.
MAX_NOTES = 50_000


def install() -> None:
    imports.install({"celery.app.control": change_control})


def change_control(module: Any) -> None:
    original = module.Control.broadcast

    @wraps(original)
    def broadcast(control: Any, command: Any, *args: Any, **options: Any) -> Any:
        # Store first, then broadcast. A starting worker subscribes and then reads the store, so it cannot miss both.
        if command in KEPT:
            try:
                keep(control, command, *args, **options)
            except Exception as error:
                from logging import getLogger

                getLogger("celery.app.control").warning("Only running workers get this %s: %r", command, error)
        return original(control, command, *args, **options)

    module.Control.broadcast = broadcast


def keep(
    control: Any,
    command: str,
    arguments: Any = None,
    destination: Any = None,
    connection: Any = None,
    *_: Any,
    **options: Any,
) -> None:
    """Stores a command. The parameters are those of `Control.broadcast`, whose options are arguments too."""
    app = control.app
    is_set = own_flag(app, "celeriac_keep_revokes", False)
    named = {name: options[name] for name in ("task_id", "headers", "queue") if name in options}
    request = {
        "method": command,
        "arguments": {**(arguments or {}), **named},
        "destination": destination,
        "pattern": options.get("pattern"),
    }
    name, serializer = f"revokes.{control.mailbox.namespace}", control.mailbox.serializer
    with app.connection_or_acquire(connection) as used:
        if used.transport.driver_type == "redis":
            # The broadcast reports an outage anyway, and a refusal matters only to an app with `celeriac_keep_revokes`.
            with nullcontext() if is_set else suppress(Exception):
                leave_note(used.default_channel, name, text_of(request, serializer), is_set)
        elif used.transport.driver_type == "amqp" and is_set:
            send_copy(used, f"celeriac.{name}", request, serializer)
        elif used.transport.driver_type == "postgresql":
            from .postgres import revoking

            revoking.store(used, request, (name, text_of(request, serializer)), is_set)


def send_copy(connection: Any, queue: str, request: dict[str, Any], serializer: str) -> None:
    """Sends the command to RabbitMQ's queue of kept commands. The broadcast misses it if a restart has unbound it."""
    # RabbitMQ closes the channel of a user who may not write there. Workers take `expires` for the time of sending.
    with suppress(Exception), connection.channel() as channel:
        route = {"exchange": "", "routing_key": queue, "headers": {"expires": time.time()}}
        connection.Producer(channel).publish(request, serializer=serializer, **route)


def text_of(request: dict[str, Any], serializer: str) -> str:
    from base64 import b64encode

    from kombu.serialization import dumps

    content_type, encoding, body = dumps(request, serializer=serializer)
    data = body.encode(encoding) if isinstance(body, str) else body
    return f"{content_type}\n{encoding}\n\n{b64encode(data).decode()}"


def leave_note(channel: Any, name: str, text: str, always: bool) -> None:
    """Adds a note in the first namespace whose notes a worker reads.

    If there is none and `always` is set, it adds the note in the first namespace that this user may write.
    """
    from pkgutil import get_data

    from redis.exceptions import NoPermissionError

    script = (get_data(__name__, "notes.lua") or b"").decode()  # the package may be in a zip
    keys = [f"{channel.global_keyprefix}{namespace}ledger.{name}.notes" for namespace in NAMESPACES]
    with channel.conn_or_acquire() as client:
        for action in ("join", "add") if always else ("join",):  # "join" writes only to a key that a worker has made
            for key in keys:
                with suppress(NoPermissionError):
                    if client.eval(script, 1, key, action, int(time.time() * 1000), text, MAX_NOTES):
                        return
    if always:
        raise PermissionError(f"this user of Redis may not write {keys[0]} by a script")
