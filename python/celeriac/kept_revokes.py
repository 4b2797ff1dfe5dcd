"""Stores the revokes that this process sends, if its app sets `celeriac_keep_revokes`.

`crates/worker/src/control/kept.rs` describes the store. Importing the package installs this, before or after Celery.
"""

from __future__ import annotations

import time
from functools import wraps
from typing import Any

from .compat import imports
from .compat.own_settings import own_flag

REVOKING = ("revoke", "terminate", "revoke_by_stamped_headers")
#: Workers use the first of these that their user may use (`crates/redis/src/namespace.rs`).
NAMESPACES = ("celeriac.", "_kombu.binding_celeriac.", "_kombu.binding._celeriac.")
#: The first command lets it run on a full Redis. `crates/redis/src/lua/notes.lua` has the same limit.
ADD_NOTE = """
redis.call('ZREM', KEYS[1], 'no note')
redis.call('ZADD', KEYS[1], ARGV[1], ARGV[2])
for _, oldest in ipairs(redis.call('ZRANGE', KEYS[1], 0, -50001)) do
    redis.call('ZREM', KEYS[1], oldest)
end
"""


def install() -> None:
    imports.install({"celery.app.control": change_control})


def change_control(module: Any) -> None:
    original = module.Control.broadcast

    @wraps(original)
    def broadcast(control: Any, command: Any, *args: Any, **options: Any) -> Any:
        # A starting worker listens before it reads, so in this order it gets the revoke in one of the two ways.
        if command in REVOKING:
            try:
                keep(control, command, *args, **options)
            except Exception as error:
                from logging import getLogger

                getLogger("celery.app.control").warning("Only running workers get this revoke: %r", error)
        return original(control, command, *args, **options)

    module.Control.broadcast = broadcast


def keep(
    control: Any, command: str, arguments: Any = None, destination: Any = None, connection: Any = None, *_: Any, **options: Any
) -> None:
    """The parameters are those of `Control.broadcast`, whose further options are arguments too."""
    app = control.app
    if not own_flag(app, "celeriac_keep_revokes", False):
        return
    named = {name: options[name] for name in ("task_id", "headers") if name in options}
    request = {
        "method": command,
        "arguments": {**(arguments or {}), **named},
        "destination": destination,
        "pattern": options.get("pattern"),
    }
    name, serializer = f"revokes.{control.mailbox.namespace}", control.mailbox.serializer
    with app.connection_or_acquire(connection) as used:
        if used.transport.driver_type == "redis":
            leave_note(used.default_channel, name, text_of(request, serializer))
        elif used.transport.driver_type == "amqp":
            # The broadcast reaches this queue too, unless a restart of the broker has removed its binding.
            route = {"exchange": "", "routing_key": f"celeriac.{name}", "headers": {"expires": time.time()}}
            used.Producer().publish(request, serializer=serializer, retry=True, **route)


def text_of(request: dict[str, Any], serializer: str) -> str:
    from base64 import b64encode

    from kombu.serialization import dumps

    content_type, encoding, body = dumps(request, serializer=serializer)
    data = body.encode(encoding) if isinstance(body, str) else body
    return f"{content_type}\n{encoding}\n\n{b64encode(data).decode()}"


def leave_note(channel: Any, name: str, text: str) -> None:
    from redis.exceptions import NoPermissionError

    with channel.conn_or_acquire() as client:
        for namespace in NAMESPACES:
            key = f"{channel.global_keyprefix}{namespace}ledger.{name}.notes"
            try:
                client.eval(ADD_NOTE, 1, key, int(time.time() * 1000), text)
                return
            except NoPermissionError:
                if namespace == NAMESPACES[-1]:
                    raise
