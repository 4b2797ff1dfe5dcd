"""Names the `async def` tasks that cannot see all `threading.local` values of their hooks, for the log and `check`."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from celery.utils.log import worker_logger

from ..coroutines import is_coroutine_task

GREEN = ("gevent", "eventlet")
MAX_NAMES = 10
ELSEWHERE = "sync_to_async does not run in the thread of the hooks, and misses a tenant in a threading.local"
VARIABLE = "Keep such values in a context variable"

#: A message and its advice.
Note = tuple[str, str]


def log(worker: Any) -> None:
    if worker.runner.name in GREEN and (tasks := coroutine_tasks(worker)):
        worker_logger.warning("The pool %s cannot run these async def tasks: %s", worker.runner.name, names_of(tasks))
    for message, advice in notes(worker):
        worker_logger.warning("%s%s. %s", message[0].upper(), message[1:], advice)


def notes(worker: Any) -> list[Note]:
    """A green pool runs no coroutine, and an app's own pool class may run them itself."""
    tasks = coroutine_tasks(worker)
    if not tasks or worker.runner.name in (*GREEN, "custom"):
        return []
    from ..coroutines.database import import_asgiref

    if not import_asgiref():
        return []
    found = on_shared_loop(worker.app, tasks) if worker.runner.name == "asyncio" else on_own_loops(tasks)
    return [(f"{message}: {names_of(named)}", advice) for named, message, advice in found if named]


def coroutine_tasks(worker: Any) -> list[Any]:
    return [task for task in worker.app.tasks.values() if is_coroutine_task(task)]


def on_own_loops(tasks: list[Any]) -> Iterator[tuple[list[Any], str, str]]:
    from ..coroutines.stand_in import obstacle
    from ..coroutines.tracer_thread import may_have_state

    if reason := obstacle():
        yield list(filter(may_have_state, tasks)), f"{reason}, so {ELSEWHERE}", f"{VARIABLE}."


def on_shared_loop(app: Any, tasks: list[Any]) -> Iterator[tuple[list[Any], str, str]]:
    from ..coroutines.database import SETTING, has_one_thread
    from ..coroutines.hooks import app_hook

    hooked = [task for task in tasks if app_hook(task)]
    yield (
        hooked,
        "in the pool asyncio, a coroutine does not see a tenant that its hooks keep in a threading.local",
        f"{VARIABLE}, build querysets within sync_to_async, or use the pool prefork.",
    )
    if has_one_thread(app):
        yield hooked, f"with {SETTING} = 1, {ELSEWHERE}", f"{VARIABLE}, or raise the setting."
    else:
        sharing = [task for task in hooked if getattr(task, "shares_thread", None)]
        yield sharing, f"with shares_thread=True, {ELSEWHERE}", f"{VARIABLE}, or remove the option."


def names_of(tasks: list[Any]) -> str:
    names = sorted(task.name for task in tasks)
    return ", ".join(names[:MAX_NAMES]) + (f" and {len(names) - MAX_NAMES} more" if len(names) > MAX_NAMES else "")
