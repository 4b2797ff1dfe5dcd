"""Named steps."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from inspect import isawaitable, iscoroutine, iscoroutinefunction, unwrap
from typing import TYPE_CHECKING, Any, TypeVar, cast

from .run import WITHIN_STEP, CheckpointError, Run, current

T = TypeVar("T")
if TYPE_CHECKING:
    from typing_extensions import ParamSpec

    P = ParamSpec("P")


def step(name: str, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
    """Calls the function, unless an earlier run has finished this step. Await it if the function is an `async def`.

    The value passes through the app's `result_serializer` in every run, so with JSON a tuple is always a list.
    """
    perform = perform_async if is_async(function) else perform_sync
    return cast(T, perform(current(), name, function, args, kwargs))


def is_async(function: Any) -> bool:
    """Before Python 3.12, `sync_to_async` has only asyncio's mark. A manager of Django wraps its queryset's methods."""
    if hasattr(getattr(function, "__self__", None), "get_queryset"):
        function = unwrap(function)
    return iscoroutinefunction(function) or type(getattr(function, "_is_coroutine", None)) is object


def perform_sync(run: Run, name: str, function: Any, args: Any, kwargs: Any) -> Any:
    run.begin(name, function)
    if name not in run.record["steps"]:
        with within(run, name):
            run.checkpoint()
            run.steps[name] = True
            value = function(*args, **kwargs)
        keep(run, name, value)
        run.checkpoint(is_end=True)
    return run.copy(name, run.record["steps"][name])


async def perform_async(run: Run, name: str, function: Any, args: Any, kwargs: Any) -> Any:
    run.begin(name, function)
    if name not in run.record["steps"]:
        with within(run, name):
            await run.async_checkpoint()
            run.steps[name] = True
            value = await function(*args, **kwargs)
        keep(run, name, value)
        await run.async_checkpoint(is_end=True)
    return run.copy(name, run.record["steps"][name])


@contextmanager
def within(run: Run, name: str) -> Iterator[None]:
    run.steps[name], token = False, WITHIN_STEP.set(run)
    try:
        yield
    except BaseException:
        run.names.remove(name)  # the task may try it again
        raise
    finally:
        del run.steps[name]
        WITHIN_STEP.reset(token)


def keep(run: Run, name: str, value: Any) -> None:
    # A later run does not call the function, so it could not know that the value has to be awaitable.
    if isawaitable(value):
        if iscoroutine(value):
            value.close()
        raise CheckpointError(f"{name!r} returns an awaitable; pass an `async def` function that awaits it")
    run.require_commit(name)
    run.keep("steps", name, value)


def idempotency_key(name: str) -> str:
    """A text that is the same in all runs of this call, for a service that has to recognize a repeated step."""
    return f"{current().record['key']}:{name}"


def start_over() -> None:
    """Discards the task's checkpoints, and stores no further ones in this run. Call it before a retry."""
    current().start_over()
