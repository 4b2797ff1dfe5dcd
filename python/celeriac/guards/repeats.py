"""Asks the result store about a task whose past the worker may not know: it was revoked earlier, or has run already.

A step of a chain sends the next one and then stores its result, so a second delivery could start the rest twice.
The second run is therefore skipped if a success is stored. If not, it marks the next step as a possible *copy*, which
is skipped once the other copy has succeeded. `crates/worker/src/execute/repeats.rs` does the same for tasks in Rust.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from celery import states
from celery.app import trace
from celery.canvas import maybe_signature
from celery.utils.saferepr import saferepr

from ..answers import StoredAsRevoked
from ..compat.requests import is_random, is_redelivered
from ..messenger import sends, worker_page
from ..versions import ignores_result
from .hooks import OF_SUCCESS
from .reachability import can_be_asked

#: The header of a chain's step or a chord's body that may have been sent before.
AGAIN = "celeriac_again"
#: The header of a resumable task that continues from a checkpoint.
HANDOVERS = "celeriac_handovers"
#: The states that only a worker stores.
ARRIVED = states.READY_STATES | {states.STARTED, states.RETRY}

#: `celeriac_skip_repeats`.
is_on = True


def may_have_past(request: dict[str, Any]) -> bool:
    """Whether it has waited for a countdown, or is a copy, a continuation or a redelivery. Others just run."""
    return bool(request.get("eta") or AGAIN in request or HANDOVERS in request or is_redelivered(request))


def may_be_repeated(request: dict[str, Any]) -> bool:
    return is_on and (AGAIN in request or is_redelivered(request))


def stored(task: Any, task_id: Any) -> dict[str, Any]:
    """The task's stored state, or `{}`. A task that ignores its result does not ask a store that keeps failing."""
    try:
        # `DROPS` counts the results in a row that this worker has dropped because the store failed.
        if not can_be_asked(task.backend) or (task.ignore_result and worker_page.fields[worker_page.DROPS]):
            return {}
        meta: dict[str, Any] = task.backend.get_task_meta(task_id, cache=False)
    except Exception:
        return {}
    return meta


def task_of(name: str) -> Any:
    return trace._localized[0][name]  # the tracer's (tasks, accepted content types, hostname)


def check_revoked(name: str, task_id: Any, request: dict[str, Any]) -> None:
    """Raises if a task that has waited, for its ETA or in a handover, is stored as revoked, not as expired."""
    # A task that ignores its result does not ask, because in Celery it runs even while the store is away.
    asks = HANDOVERS in request or (is_on and request.get("eta") and not ignores_result(task_of(name), request))
    # The copy of a crashed task has the worker's own ETA, so the state under its reused id proves nothing.
    trusts_state = asks and ((request.get("delivery_info") or {}).get("redelivered") or is_random(task_id))
    meta = stored(task_of(name), task_id) if trusts_state else {}
    if meta.get("status") == states.REVOKED and str(meta.get("result")) != "expired":
        raise StoredAsRevoked


def decoded(body: Any, content_type: str | None, content_encoding: str | None) -> tuple[Any, None, None]:
    """The arguments of the tracer for a body that it need not decode again."""
    if content_type:
        body = trace.loads_message(body, content_type, content_encoding, accept=trace._localized[1])
    return body, None, None


def success(task: Any, task_id: Any, following: Any, needs_arrival: bool) -> dict[str, Any]:
    """The stored success of a step that has sent the following one, or nothing.

    A success without that child is of an earlier call with this id, or from `update_state`. `needs_arrival` is for
    brokers that may lose a message: the following step must then be the only child, and must have a state.
    """
    meta = stored(task, task_id)
    if needs_arrival and not (following and len(meta.get("children") or ()) == 1):
        return {}
    if following:
        next_id = None if following.get("subtask_type") else following.get("options", {}).get("task_id")
        # A group, chain or chord has a `subtask_type` and gives no id here, so any child counts for it.
        if not meta.get("children") or str(next_id or "") not in repr(meta["children"]):
            return {}
        if needs_arrival and not (next_id and stored(task, next_id).get("status") in ARRIVED):
            return {}
    return meta if meta.get("status") == states.SUCCESS else {}


def skip(task: Any, task_id: Any, meta: dict[str, Any]) -> tuple[int, str, float]:
    """The tracer's outcome for a task with this stored success: whether it has failed, its value and its run time."""
    trace.logger.info("Task %s[%s] has succeeded before, so it does not run again", task.name, task_id)
    return 0, saferepr(meta.get("result"), task.resultrepr_maxsize), 0.0


def mark_body(request: Any, app: Any) -> None:
    """Marks a chord's body as a possible copy, because an earlier run of this part may have sent it and died."""
    request.chord = step = maybe_signature(request.chord, app=app)
    while step.subtask_type == "chain" and step.tasks:
        step = step.tasks[0]
    mark(step, app)


def mark(step: Any, app: Any, results: tuple[Any, ...] = ()) -> None:
    """Adds `AGAIN` to a single task. It copies the route's headers, since those of a call would replace them."""
    if step.subtask_type:
        return
    with suppress(Exception):  # a router of the app may need the results of a chord
        args, kwargs, options = step._merge(results)
        task = app.tasks.get(step.task)
        options = {**(task._get_exec_options() if task else {}), **options}
        headers = app.amqp.router.route(options, step.task, args, kwargs, task).get("headers")
        step.set(headers={**(headers or {}), AGAIN: True})


def continue_once(name: str, task_id: Any, request: dict[str, Any], embed: dict[str, Any]) -> Any:
    """The tracer's outcome for a step that has succeeded before. Otherwise it marks the next step, and gives `None`."""
    task, chain = task_of(name), embed.get("chain")  # the remaining steps, with the next one last
    # Only a chain's step or a copy is checked, no part of a chord, and only if its stored result can be trusted.
    if not (chain or AGAIN in request) or embed.get("chord") or task.ignore_result or not is_random(task_id):
        return None
    needs_arrival = is_redelivered(request) and not sends.are_durable(task.app)
    # The hooks follow the stored success, so that does not prove that they have ended.
    may_owe_hooks = task.acks_late and is_redelivered(request) and OF_SUCCESS.follow(task)
    if not may_owe_hooks and (meta := success(task, task_id, chain[-1] if chain else None, needs_arrival)):
        return skip(task, task_id, meta)
    # An earlier run may have sent the next step if this task is acknowledged after its run, or is a copy itself.
    if chain and (task.acks_late or AGAIN in request):
        step = chain[-1] = maybe_signature(chain[-1], app=task.app)
        send = step.apply_async

        def send_once(*args: Any, **options: Any) -> Any:
            mark(step, task.app, *args[:1])  # `args[0]` is a tuple with this task's result
            return None if success(task, task_id, step, needs_arrival) else send(*args, **options)

        step.apply_async = send_once
    return None
