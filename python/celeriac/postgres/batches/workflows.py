"""Wraps the methods by which Celery sends a workflow. Its imports wait until an app with this broker sends one."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from ...compat import imports, policy
from ...compat.patch import wrap
from . import worker
from .callers import MEMBERS, Members, change_producer, is_overridden, note_first_step, note_members
from .writes import announcement


def change_canvas(module: Any) -> None:
    wrap(module.group, "apply_async", send_group)
    wrap(module._chord, "run", send_chord)
    wrap(module._chain, "run", send_chain)
    wrap(module.group, "_apply_tasks", note_members)
    wrap(module._chain, "prepare_steps", note_first_step)


def applies(app: Any) -> bool:
    """It asks for no connection, since an eager app may lack the library of its broker."""
    has_postgres = str(app.conf.broker_write_url).startswith(("postgresql:", "postgres:"))
    return has_postgres and not app.conf.task_always_eager and not worker.is_ending()


def send_group(original: Any, group: Any, /, *args: Any, **options: Any) -> Any:
    send = partial(original, group, *args, **options)
    if not applies(app := group.app):
        return send()
    return in_batches(app, group, send, is_group=True)


def send_chord(original: Any, chord: Any, /, header: Any, body: Any, *args: Any, **options: Any) -> Any:
    send = partial(original, chord, header, body, *args, **options)
    if not applies(app := options.get("app") or header.app):
        return send()

    def send_all() -> Any:
        if members := MEMBERS.get():
            members.add(header)
        return announce(app, send(), body, options)  # the body gets these options too

    return in_batches(app, chord, send_all)


def send_chain(original: Any, chain: Any, /, *args: Any, **options: Any) -> Any:
    send = partial(original, chain, *args, **options)
    if not applies(app := options.get("app") or chain.app):
        return send()
    steps = list(chain.tasks)
    if len(steps) == 1 and not steps[0].get("subtask_type"):  # a single task is known by its message
        return in_batches(app, chain, send) if MEMBERS.get() else send()
    return in_batches(app, chain, lambda: announce(app, send(), chain, {}))


def announce(app: Any, result: Any, last: Any, options: Mapping[str, Any]) -> Any:
    """Makes the id of a workflow known to the result store, because no message has it yet. Returns `result`."""
    from ..broker import COLLECTOR

    if write := announcement(app, last, result, options):
        COLLECTOR.get().take_writes(app.backend, [write])
    return result


def in_batches(app: Any, workflow: Any, send: Callable[[], Any], is_group: bool = False) -> Any:
    """Calls `send` with a collector, which is a new batch unless there is one for it."""
    from ..broker import COLLECTOR
    from .batch import Batch

    if outer := COLLECTOR.get():
        if not isinstance(outer, Batch):
            return send()
        if outer.has_part(workflow):
            outer.has_group |= is_group
            return send()
        outer.make_way()
    batch = Batch(app, members_for(app))
    batch.has_group, collector, members = is_group, COLLECTOR.set(batch), MEMBERS.set(batch.members)
    try:
        return send()
    finally:
        MEMBERS.reset(members)
        COLLECTOR.reset(collector)
        batch.finish()  # also after an error, because Celery would have sent the tasks before that


def members_for(app: Any) -> Members | None:
    """It is `None` if each of the app's messages needs a commit of its own."""
    has_own_send = is_overridden(app, "send_task") or is_overridden(app.amqp, "send_task_message")
    if has_own_send or not policy.allows_fast_paths(app):
        return None
    imports.install({"kombu.messaging": change_producer})
    return Members()
