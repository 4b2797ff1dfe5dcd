"""Sets up the app's worker as `celeriac worker` does, and then only answers the questions of `celeriac check`."""

from __future__ import annotations

import os
import sys
import sysconfig
import traceback
from collections.abc import Callable
from functools import partial
from types import SimpleNamespace
from typing import Any, NoReturn

import celery.apps.worker
import click
from celery import signals
from celery.app import backends
from celery.bin.worker import worker as worker_command

from .. import application, fast
from ..compat import installed, private_names
from ..compat.receivers import has_receivers_of_app
from ..coroutines import is_coroutine_task, needs_declaration
from ..messenger import link
from ..plain import plain
from ..pools.runner import needs_celery_pool
from ..report import report
from ..report.credentials import ask_provider
from ..report.settings import fetch_policy
from .postgres import postgres_login, shares_database
from .prerequisites import liveness_obstacle, problems
from .redis_rights import broker_rights
from .store import examine_store

#: The exit codes that `crates/cli/src/check/process.rs` knows. `OWN_COMMAND`: the app has its own command `check`.
FAILED, USAGE, OWN_COMMAND = 1, 2, 42
#: The check does not send these, since receivers open connections and start servers. So its report may be incomplete.
SKIPPED_SIGNALS = ("worker_init", "worker_process_init")
#: The files that the worker would write, by option.
FILES: dict[str, Any] = {}


def main(run_command: Callable[[], None]) -> None:
    """Patches each stage of Celery's command, so that it has no side effects and reports failures, and runs it."""
    signals.worker_init.send = lambda *_, **__: []
    backends.by_url = partial(find_backend, backends.by_url)
    application.of = partial(load, application.of)
    worker_command.invoke = partial(set_up, worker_command.invoke)
    celery.apps.worker.Worker.start = serve
    run_command()


def find_backend(by_url: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
    """Wraps `by_url`, to keep SQLAlchemy's backend from creating its tables when it is constructed."""
    cls, url = by_url(*args, **kwargs)
    if hasattr(cls, "_create_tables"):
        cls._create_tables = lambda _: None
    return cls, url


def load(find_app: Callable[[Any], Any], given: dict[str, Any]) -> Any:
    try:
        app = find_app(given)
    except BaseException as error:
        cause = error.__cause__ if isinstance(error, application.Unusable) else None
        fail(FAILED, f"cannot import the app: {describe(cause or error)}")
    # An app may add its own command `check` to Celery's. That wins unless the user has typed `check-worker`, and only
    # if Celery would find it: only a version that imports the app while it parses `-A` does.
    group = getattr(sys.modules.get("celery.bin.celery"), "__dict__", {}).get("celery")  # triggers no lazy import
    loads_early = group is not None and any(option.type.name == "application" for option in group.params)
    added = group and loads_early and group.commands.get("check")
    if added and not type(added).__module__.startswith("celeriac.") and given["check_may_be_hidden"]:
        fail(OWN_COMMAND, "the app has a command of this name")
    return app


def parse(parse_options: Callable[[Any, Any], Any], app: Any, given: dict[str, Any]) -> Any:
    """Wraps the parser of the worker's options (`start/check.py`): reports its errors, and notes the `FILES`."""
    try:
        context = parse_options(app, given)
    except click.ClickException as error:
        fail(USAGE, error.format_message())
    except BaseException as error:
        fail(FAILED, describe(error))
    FILES.update((name, context.params[name]) for name in ("logfile", "pidfile"))
    # The log of a running worker stays as it is.
    if context.params["logfile"]:
        context.params["logfile"] = os.devnull
    # The banner would create the result backend, which may connect.
    context.obj.quiet = True
    context.obj.error = partial(fail, FAILED)
    return context


def set_up(invoke: Callable[[Any], Any], context: Any) -> None:
    try:
        invoke(context)
    except BaseException as error:
        fail(FAILED, describe(error))
    fail(FAILED, "the app's worker class has returned from start() without starting")


def serve(worker: Any) -> NoReturn:
    """Replaces `Worker.start`: sends the report, and then answers questions. No pool or bootstep starts."""
    installed.require(private_names.CHECK)
    FILES["statedb"] = worker.statedb
    # The files of a running worker stay as they are.
    worker.pidfile = worker.statedb = None
    worker.on_start()
    skipped = [name for name in SKIPPED_SIGNALS if has_receivers_of_app(getattr(signals, name))]
    messenger = link.current()
    facts = {
        "skipped_signals": skipped,
        "problems": problems(worker, FILES, bool(skipped)),
        "coroutines": coroutine_tasks(worker),
        "undeclared": sorted(name for name, task in worker.app.tasks.items() if needs_declaration(task)),
    }
    worker.runner.prepare_coroutines()  # raises if a setting for coroutines is invalid
    fetch_policy(worker.app, messenger)
    messenger.send(("ready", {**report(worker, worker.report_notes), **facts}))
    questions: dict[str, Callable[..., Any]] = {
        "redis_rights": partial(broker_rights, worker.app),
        "postgres_login": partial(postgres_login, worker.app),
        "shares_database": partial(shares_database, worker.app),
        "liveness_file": liveness_obstacle,
        "fast_paths": partial(fast_paths, worker),
        "result_store": partial(examine_store, worker.app),
    }
    while message := messenger.receive():
        # `name` is a question with its keyword arguments, or a credential provider. An answer is (succeeded, value).
        (kind, number, name, *arguments), _ = message
        try:
            answer = True, plain(ask_provider(name) if kind == "credentials" else questions[name](**arguments[0]))
        except Exception as error:
            answer = False, describe(error)
        messenger.send(("answer", number, *answer))
    os._exit(0)


def coroutine_tasks(worker: Any) -> list[str]:
    """The `async def` tasks that Celery would not await. An app's own pool class is assumed to await them."""
    if worker.runner.name == "custom":
        return []
    return sorted(name for name, task in worker.app.tasks.items() if is_coroutine_task(task))


def fast_paths(worker: Any, timeout: float) -> dict[str, str]:
    """Whether each of celeriac's shortcuts through Celery's code is on, as a process of the pool would report it."""
    if worker.runner.uses_celery_pool:
        task = next(filter(needs_celery_pool, worker.app.tasks.values()), None)
        reason = f"{task.name} has its own Request or Strategy" if task else "the app has its own pool class"
        return {"all": f"off: {reason}"}
    states: dict[str, str] = {}
    pool: Any = SimpleNamespace(send=lambda message: states.update(message[1]))
    fast.install(worker.app, pool)
    return states


def describe(error: BaseException) -> str:
    """An exception in one line, with its last place in the app's code. The source may have passwords: it is omitted."""
    if isinstance(error, SystemExit) and isinstance(error.code, str):
        return error.code.removeprefix("Error: ")
    folders = (sysconfig.get_path(name) for name in ("stdlib", "purelib", "platlib"))
    libraries = ("<", os.path.dirname(__file__), *folders)
    own = [frame for frame in traceback.extract_tb(error.__traceback__) if not frame.filename.startswith(libraries)]
    place = f" ({own[-1].filename}:{own[-1].lineno})" if own else ""
    return f"{type(error).__name__}: {' '.join(str(error).split())}{place}"


def fail(code: int, text: str) -> NoReturn:
    link.report_failure(code, text)
    os._exit(code)
