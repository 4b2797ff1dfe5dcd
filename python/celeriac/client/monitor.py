"""`celeriac monitor`, `failed`, `limits` and `show`. The messenger does the work (`crates/cli/src/monitor`)."""

from __future__ import annotations

import signal
import sys
from collections.abc import Iterable
from contextlib import suppress
from typing import Any

from celery.backends.base import DisabledBackend
from celery.backends.rpc import RPCBackend
from celery.utils.log import get_logger
from kombu.serialization import prepare_accept_content

import celeriac

from ..compat.limit_options import has_store
from ..plain import plain
from ..report.connection import connection_facts
from ..report.queues import queue_facts
from ..report.settings import setting_facts
from ..report.worker import own_content_type, reads_json
from .answers import Answers
from .deployment import deployment_facts, routed_queues
from .link import Link


def run(app: Any, words: list[str], beat_name: Any) -> None:
    """`words` are the command and its arguments. `beat_name` is the setting that names the app's shared schedule."""
    app.loader.import_default_modules()
    signals: list[int] = []
    for signum in (signal.SIGTERM, signal.SIGINT):
        signal.signal(signum, lambda signum, _: signals.append(signum))
    link = Link("monitor-messenger", facts(app, words, beat_name), get_logger("celeriac.monitor"))
    Answers(app).attach(link)  # lets the app answer the messenger's questions
    while link.is_open and not signals:
        link.serve(0.2)
    link.close()
    if not signals:  # `heard` has the messenger's last message of each kind; `standalone` says why it cannot work
        sys.exit(f"Error: {link.heard.get('standalone', 'the messenger has ended')}")
    sys.exit(0 if words[0] == "monitor" else 128 + signals[0])  # a signal is the normal end only of `monitor`


def purge_limited(app: Any, queues: Iterable[str]) -> bool:
    """Extends a purge to the tasks of those queues that wait in the limit store.

    Returns whether that has succeeded. The messenger prints the number of tasks, or its error.
    """
    words = ["limits", "purge", *(f"--queue={queue}" for queue in queues)]
    link = Link("monitor-messenger", facts(app, words, None), get_logger("celeriac.monitor"))
    with suppress(SystemExit):
        link.serve_command()
    return link.heard.get("exit") == 0


def facts(app: Any, words: list[str], beat_name: Any) -> Any:
    """The messenger's start message (`crates/python/src/client/start.rs`). Each `[]` collects warnings, unread."""
    return plain({
        **setting_facts(app, []),
        "celeriac": celeriac.__version__,
        "words": words,
        "main": str(app.main or "celery"),
        "celeriac_beat_name": beat_name,
        "connection": connection_facts(app.connection_for_write, []),
        "queues": queue_facts(app, []),
        "accept": sorted(prepare_accept_content(app.conf.accept_content)),
        "event_content_type": own_content_type(app.conf.event_serializer),
        "replaces_json": not reads_json(),
        "tasks": list(app.tasks),
        # Tasks may still wait in the store after a deploy has removed the last limit.
        "needs_limits": words[0] == "limits" or has_store(app),
        # Loading a backend may wait for its server. `failed` loads it later, if a task is resumable; `limits` never.
        "has_results": words[0] == "failed" or (words[0] != "limits" and has_results(app)),
        "routed_queues": routed_queues(app),
        **deployment_facts(app),
    })  # fmt: skip


def has_results(app: Any) -> bool:
    """Whether the monitor can read results. With `rpc://`, only the sender of a task can."""
    try:
        return not isinstance(app.backend, (DisabledBackend, RPCBackend))
    except Exception as error:
        print(f"The result backend cannot be used: {error!r}", file=sys.stderr)
        return False
