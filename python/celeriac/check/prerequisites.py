"""Finds what the worker's setup accepts, but its start or its first task would fail on."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterator
from typing import Any

from celery.utils.imports import load_extension_class_names, symbol_by_name
from celery.utils.nodenames import node_format
from kombu.serialization import registry

#: The subject, message and advice of an error.
Problem = tuple[str, str, str]


def problems(worker: Any, files: dict[str, Any], has_skipped_receivers: bool) -> list[Problem]:
    """`files` has those that the worker would write, by option. This process has its user and folder by now."""
    return [
        *unwritable_files(files, worker.hostname),
        *unwritable_pool_folders(worker),
        *missing_serializers(worker.app.conf, has_skipped_receivers),
        *unknown_timezone(worker.app),
        *missing_scheduler(worker),
    ]


def unwritable_files(files: dict[str, Any], hostname: str) -> Iterator[Problem]:
    """Only the log is written in place."""
    for option, name in files.items():
        if name:
            path = os.path.abspath(node_format(os.fspath(name), hostname))
            if not os.access(path if option == "logfile" and os.path.exists(path) else os.path.dirname(path), os.W_OK):
                advice = "Create the folder, and let the worker's user write to it."
                yield "files", f"--{option}: cannot write {path}", advice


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
    """A receiver that did not run may register a serializer. kombu registers a stand-in for a missing msgpack."""
    for setting in ("task_serializer", *(["result_serializer"] if conf.result_backend else [])):
        name = conf[setting]
        codec = registry._encoders.get(name)
        is_unknown = codec is None and name not in (None, "raw") and not has_skipped_receivers
        if is_unknown or (codec and getattr(codec.encoder, "__name__", "") == "not_available"):
            message = f"{setting}: the serializer {name} is not installed"
            yield "settings", message, "Install its library, or register it when the app is imported."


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
