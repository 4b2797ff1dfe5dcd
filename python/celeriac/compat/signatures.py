"""What Celery's signatures do not say by themselves."""

from __future__ import annotations

from typing import Any

from celery import _state
from celery.canvas import Signature


def app_of(signature: Any, function: str) -> Any:
    """The app that sends it. Raises `TypeError`, in the name of that function, for anything but a signature."""
    if not isinstance(signature, Signature):
        raise TypeError(f"{function}() takes a signature, such as task.s(1, 2), and not {type(signature).__name__}")
    # The signature of a single task names the current app, but its task's app sends it.
    while signature._type is None:
        tasks = getattr(signature, "tasks", ())
        first = tasks if isinstance(tasks, Signature) else next(iter(tasks), None)
        if not isinstance(first, Signature):
            break
        signature = first
    app = (signature._type or signature).app
    return _state._get_current_app() if app is _state.current_app else app
