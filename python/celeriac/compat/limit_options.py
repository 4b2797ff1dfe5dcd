"""Which options of a task are limits for the whole cluster. Celery accepts any option, so an app may have its own."""

from __future__ import annotations

from typing import Any

from .own_settings import own_setting

#: Each limit, and the further options that have an effect only with it.
LIMITS = {
    "concurrency_limit": ("concurrency_key",),
    "global_rate_limit": ("global_rate_key",),
    "unique": ("unique_key", "unique_period", "unique_group", "unique_headers"),
}
OPTIONS = tuple(name for limit, others in LIMITS.items() for name in (limit, *others))


def are_disowned(app: Any) -> bool:
    """Whether the app turns limits off by `celeriac_limits_url = False`, which is text in an environment variable."""
    return str(own_setting(app, "celeriac_limits_url")).lower() == "false"


def names_store(app: Any) -> bool:
    return bool(own_setting(app, "celeriac_limits_url")) and not are_disowned(app)


def has_store(app: Any) -> bool:
    """Whether tasks of the app can wait in a limit store. Its tasks must be imported."""
    return names_store(app) or any(map(limits_of, app.tasks.values()))


def limits_of(task: Any) -> dict[str, Any]:
    """The options that celeriac acts on.

    A task class of the app may implement such an option itself, so its options count only if the app names a store.
    """
    given = given_limits(task)
    if given and not names_store(task.app):
        given = {limit: values for limit, values in given.items() if not is_of_class(task, limit)}
    return {name: value for values in given.values() for name, value in values.items()}


def given_limits(task: Any) -> dict[str, dict[str, Any]]:
    """Each limit that is on, with its options. Celery's built-in tasks have none, even if an annotation covers all."""
    if task.name.startswith("celery.") and task.__module__.startswith("celery."):
        return {}
    given = {
        limit: {name: value for name in (limit, *others) if (value := getattr(task, name, None)) is not None}
        for limit, others in LIMITS.items()
        if is_on(limit, getattr(task, limit, None))
    }
    return {} if not given or are_disowned(task.app) else given


def is_on(limit: str, value: Any) -> bool:
    """A `concurrency_limit` of 0 counts as on, so that the worker reports it as an error."""
    return value is not None if limit == "concurrency_limit" else bool(value)


def is_of_class(task: Any, limit: str) -> bool:
    """Whether a class that the app wrote defines the limit, and not the task's decorator or an annotation."""
    from celery.app.annotations import resolve_all

    names = {limit, *LIMITS[limit]}
    own, *bases = type(task).__mro__
    annotated = {name for options in resolve_all(task.app.annotations, task) for name in options}
    # The decorator and annotations also write to the task's own class. Only the decorator's class has `__wrapped__`.
    is_in_own = "__wrapped__" not in vars(own) and not (names - annotated).isdisjoint(vars(own))
    return is_in_own or any(not names.isdisjoint(vars(base)) for base in bases)
