"""For `celeriac check`: finds mistakes that pass the worker's setup, and would fail its start or its first task."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterator
from typing import Any

from celery.exceptions import ImproperlyConfigured
from celery.utils.imports import load_extension_class_names, symbol_by_name
from celery.utils.nodenames import node_format
from kombu.serialization import registry

from ..compat.own_settings import own_flag

#: The subject, message and advice of an error.
Problem = tuple[str, str, str]


def problems(worker: Any, files: dict[str, Any], has_skipped_receivers: bool) -> list[Problem]:
    """`files` maps options to the files that the worker would write. This process has the worker's user and folder."""
    return [
        *unwritable_files(files, worker.hostname),
        *unwritable_pool_folders(worker),
        *missing_serializers(worker.app.conf, has_skipped_receivers),
        *invalid_flags(worker),
        *unknown_timezone(worker.app),
        *missing_scheduler(worker),
    ]


def unwritable_files(files: dict[str, Any], hostname: str) -> Iterator[Problem]:
    """Only the log is written in place. The other files need the right to write to their folder."""
    for option, name in files.items():
        if name and (reason := write_obstacle(node_format(os.fspath(name), hostname), option == "logfile")):
            yield "files", f"--{option}: {reason}", "Name a file in a folder to which the worker's user can write."


def liveness_obstacle(name: str, timeout: float) -> str | None:
    """Why the worker could not write its liveness file, or `None`. The messenger asks; its `timeout` is unused."""
    if os.path.islink(name) or (os.path.exists(name) and not os.path.isfile(name)):  # the worker follows no link
        return f"{os.path.abspath(name)} is not a regular file"
    return write_obstacle(name, is_in_place=True)


def write_obstacle(name: str, is_in_place: bool) -> str | None:
    path, folder = os.path.abspath(name), os.path.dirname(name) or os.curdir
    if os.path.isdir(path):
        return f"cannot write {path}: it is a folder"
    if not os.path.isdir(folder):
        return f"cannot write {path}: its folder does not exist"
    target, access = (path, os.W_OK) if is_in_place and os.path.exists(path) else (folder, os.W_OK | os.X_OK)
    return None if os.access(target, access) else f"cannot write {path}"


def unwritable_pool_folders(worker: Any) -> Iterator[Problem]:
    """billiard keeps its shared memory in a temporary file, and its semaphores in `/dev/shm`."""
    if not (worker.runner.uses_celery_pool and worker.runner.name == "prefork"):
        return
    needs = "the app's own classes need Celery's prefork pool, which"
    try:
        tempfile.gettempdir()
    except OSError:
        yield "files", f"{needs} finds no writable temporary folder", "Set TMPDIR to a writable folder."
    if not os.access("/dev/shm", os.W_OK):
        yield "files", f"{needs} cannot write to /dev/shm", "Mount a writable tmpfs there."


def missing_serializers(conf: Any, has_skipped_receivers: bool) -> Iterator[Problem]:
    """Finds msgpack's placeholder in kombu, and unknown names, unless a skipped signal receiver may register them."""
    for setting in ("task_serializer", *(["result_serializer"] if conf.result_backend else [])):
        name = conf[setting]
        codec = registry._encoders.get(name)
        is_unknown = codec is None and name not in (None, "raw") and not has_skipped_receivers
        if is_unknown or (codec and getattr(codec.encoder, "__name__", "") == "not_available"):
            message = f"{setting}: the serializer {name} is not installed"
            yield "settings", message, "Install its library, or register it when the app is imported."


def invalid_flags(worker: Any) -> Iterator[Problem]:
    """The report lacks these flags, which only the worker's loop and its scheduler read."""
    of_beat = ("celeriac_beat_catch_up", "celeriac_beat_standalone") if worker.options.get("beat") else ()
    for name in ("celeriac_live_stacks", *of_beat):
        try:
            own_flag(worker.app, name, False)
        except ImproperlyConfigured as error:
            yield "settings", str(error), "Correct the setting."


def unknown_timezone(app: Any) -> Iterator[Problem]:
    try:
        _ = app.timezone
    except (KeyError, OSError, ValueError):
        yield "settings", f"timezone: {app.conf.timezone} is unknown", "Correct the name, or install tzdata."


def missing_scheduler(worker: Any) -> Iterator[Problem]:
    if not worker.options.get("beat"):
        return
    try:
        symbol_by_name(worker.scheduler, aliases=dict(load_extension_class_names("celery.beat_schedulers")))
    except Exception as error:
        message = f"cannot import the scheduler {worker.scheduler}: {type(error).__name__}: {error}"
        yield "beat", message, "Correct beat_scheduler or --scheduler, or install its package."
