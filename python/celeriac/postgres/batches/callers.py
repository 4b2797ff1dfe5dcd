"""Knows which sends are a workflow's own, because Celery calls back into the app while it sends one.

A generator, a router, a receiver or a task's own `apply_async` may rely on its send having succeeded when it returns.
So only the signatures that Celery has prepared for the workflow may wait, and only without app code around them.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextvars import ContextVar
from typing import Any, NamedTuple

from ...compat.patch import is_patch, wrap


class Terms(NamedTuple):
    """What the sender has asked of kombu for a message."""

    retries: bool
    policy: dict[str, Any]
    has_timeout: bool = False


class Members:
    """The signatures that Celery is about to send for a workflow."""

    def __init__(self) -> None:
        self.task_ids: set[str] = set()
        #: A workflow has no id of its own yet, and equals its copies. So the key is its identity.
        self.workflows: dict[int, Any] = {}

    def add(self, signature: Any) -> None:
        if is_overridden(signature, "apply_async"):
            return
        if signature.get("subtask_type") in ("group", "chord", "chain"):
            if not is_overridden(signature, "run"):
                self.workflows[id(signature)] = signature
        elif type(signature.id) is str and not has_own_send(signature):
            self.task_ids.add(signature.id)

    def adding(self, prepared: Iterable[Any]) -> Iterator[Any]:
        for member in prepared:
            self.add(member[0])
            yield member

    def take_task(self, task_id: Any) -> bool:
        is_member = task_id in self.task_ids
        self.task_ids.discard(task_id)
        return is_member

    def take_workflow(self, workflow: Any) -> bool:
        return self.workflows.pop(id(workflow), None) is not None


#: Those of the workflow that is being sent, if its messages may wait.
MEMBERS: ContextVar[Members | None] = ContextVar("members", default=None)
#: Those of the message that is being published. kombu does not pass them on to a channel.
TERMS: ContextVar[Terms | None] = ContextVar("terms", default=None)


def is_overridden(owner: Any, name: str) -> bool:
    method = getattr(owner, name, None)
    return is_patch(getattr(method, "__func__", method))


def has_own_send(signature: Any) -> bool:
    try:
        return is_overridden(signature.type, "apply_async")
    except KeyError:  # this process knows only the task's name
        return False


def note_members(original: Any, group: Any, prepared: Any, /, *args: Any, **options: Any) -> Any:
    members = MEMBERS.get()
    return original(group, members.adding(prepared) if members else prepared, *args, **options)


def note_first_step(original: Any, chain: Any, /, *args: Any, **options: Any) -> Any:
    prepared = original(chain, *args, **options)
    if (members := MEMBERS.get()) and prepared[0] and options.get("clone", True):  # `freeze` makes no clones
        members.add(prepared[0][-1])
    return prepared


def change_producer(module: Any) -> None:
    wrap(module.Producer, "publish", note_terms)


def note_terms(original: Any, producer: Any, /, *args: Any, **options: Any) -> Any:
    if not MEMBERS.get():
        return original(producer, *args, **options)
    has_timeout = bool(options.get("timeout") or options.get("confirm_timeout"))
    terms = Terms(bool(options.get("retry")), options.get("retry_policy") or {}, has_timeout)
    token = TERMS.set(None if is_overridden(producer, "publish") else terms)
    try:
        return original(producer, *args, **options)
    finally:
        TERMS.reset(token)
