"""What tasks do. Each is bound to its task."""

from __future__ import annotations

import json
import os
import signal
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from celery.exceptions import Ignore, Reject, SoftTimeLimitExceeded

#: A task's function, bound to its task.
Body = Callable[..., Any]
#: Longer than any situation waits.
LONG = 60.0
FILES = Path(os.environ.get("PARITY_FILES", "."))


def returns(task: Any, *args: Any, **kwargs: Any) -> Any:
    return args[0] if args else "done"


def raises(task: Any) -> None:
    raise ValueError("wrong")


def ignores(task: Any) -> None:
    raise Ignore


def rejects(task: Any) -> None:
    raise Reject("no")


def requeues(task: Any) -> None:
    raise Reject("later", requeue=True)


def exits(task: Any) -> None:
    raise SystemExit("out")


def is_interrupted(task: Any) -> None:
    raise KeyboardInterrupt


def returns_object(task: Any) -> object:
    """What no serializer can store."""
    return object()


def lasts(task: Any) -> str:
    """Ends some time after the worker knows that the task runs."""
    is_known(task)
    time.sleep(0.3)
    return "done"


def takes(seconds: float) -> Body:
    """Takes so long, whatever the worker knows."""

    def run(task: Any) -> str:
        time.sleep(seconds)
        return "done"

    return run


def dies(task: Any) -> None:
    """Kills its process once the worker knows that the task runs; before, Celery gives it to another process."""
    is_known(task)
    os.kill(os.getpid(), signal.SIGKILL)


def terminates(task: Any) -> None:
    is_known(task)
    os.kill(os.getpid(), signal.SIGTERM)
    time.sleep(3)


def exits_with(code: int) -> Body:
    """Ends its process without a word."""

    def run(task: Any) -> None:
        is_known(task)
        os._exit(code)

    return run


def is_known(task: Any) -> None:
    """Returns when the worker has told that the task runs, this time."""
    waits_for(f"known-{task.request.id}-{runs(task.request.id)}")


def sleeps(task: Any) -> str:
    time.sleep(LONG)
    return "slept"


def cleans_up(task: Any) -> str:
    """Takes the soft time limit as a word to finish."""
    try:
        time.sleep(LONG)
    except SoftTimeLimitExceeded:
        return "cleaned up"
    return "slept"


def waits(task: Any) -> str:
    """Until the worker's steps say `go`."""
    waits_for("go")
    return "done"


def runs(task_id: str) -> int:
    """How often a task has begun."""
    return len([entry for entry in journal(FILES) if entry["id"] == task_id and entry["what"] == "begins"])


def journal(files: Path) -> list[dict[str, Any]]:
    """What the tasks of a worker wrote down, in order."""
    path = files / "journal"
    text = path.read_text() if path.exists() else ""
    # The last line may be half there.
    return [json.loads(line) for line in text.split("\n")[:-1]]


def waits_for(name: str) -> None:
    deadline = time.monotonic() + LONG
    while not (FILES / name).exists() and time.monotonic() < deadline:
        time.sleep(0.01)


def in_turn(*bodies: Body) -> Body:
    """Does one thing when it runs for the first time, and another one when it comes again. The last one stays."""

    def run(task: Any, *args: Any, **kwargs: Any) -> Any:
        return bodies[min(runs(task.request.id), len(bodies)) - 1](task, *args, **kwargs)

    return run


def retries(times: int, **options: Any) -> Body:
    """Asks for a retry so many times."""

    def run(task: Any) -> int:
        if task.request.retries < times:
            raise task.retry(**{"countdown": 0.1, **options})
        return int(task.request.retries)

    return run


def fails(times: int, error: Callable[[], Exception] = ConnectionError) -> Body:
    """Raises so many times; what comes of that is a matter of the task's options."""

    def run(task: Any) -> int:
        if task.request.retries < times:
            raise error()
        return int(task.request.retries)

    return run


def tells(what: str) -> Body:
    """Returns something of its request."""

    def run(task: Any, *args: Any, **kwargs: Any) -> Any:
        return task.request.get(what)

    return run
