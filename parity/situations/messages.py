"""Messages that clients of other kinds send, and messages that are wrong."""

from __future__ import annotations

import json
import pickle
from typing import Any

from parity.bodies import Body, returns, tells
from parity.situation import Message, Situation, Worker

PLAIN = Worker("messages", settings={"celeriac_wait_for_unknown": 0})
WIDE = Worker("all contents", settings={"accept_content": ["json", "pickle", "yaml", "msgpack"]})
#: Celery's worker does not survive such a message, so each has one of its own.
SHORT = Worker("after a short body")
NAMELESS = Worker("after a message without id")
FATAL = "Celery's worker ends, and the message waits for the next one."
OLD = Worker("protocol 1", settings={"task_protocol": 1})
A = "accept_content"
V1 = {"task": "TASK", "id": "ID", "args": [1], "kwargs": {}, "retries": 0, "eta": None, "expires": None, "utc": True}


KEPT = "celeriac keeps what it cannot read for the dead-letter exchange; Celery drops it."
ARGUMENTS = "celeriac tells monitors the arguments, too."
TOLD = "celeriac fails the task, so that its caller does not wait."


def wrong(title: str, message: Message, body: Body = returns, **fields: Any) -> Situation:
    """Nothing runs."""
    return Situation(title, "message", PLAIN, body, message=message, end="settled", **fields)


def right(title: str, message: Message, body: Body = returns, worker: Worker = PLAIN, **fields: Any) -> Situation:
    return Situation(title, "message", worker, body, message=message, shows=["result"], **fields)


def old(**fields: Any) -> Message:
    """Protocol 1, in which the body has everything."""
    body = json.dumps({**V1, **fields}).replace('"TASK"', "TASK").encode()
    return Message(body, has_headers=False)


def needs_two(task: Any, one: int, two: int) -> int:
    return one + two


SITUATIONS = [
    right("protocol 2", Message(b"[[7], {}, {}]")),
    right("protocol 1", old(), intended=ARGUMENTS),
    Situation(
        "task_protocol=1", "task_protocol", OLD, returns, calls=[{"args": (5,)}], shows=["result"], intended=ARGUMENTS
    ),
    Situation(
        "task_protocol=1, countdown",
        "task_protocol",
        OLD,
        returns,
        calls=[{"countdown": 4}],
        shows=["delay"],
        intended=ARGUMENTS,
    ),
    right("the body has no callbacks", Message(b"[[7], {}, null]")),
    right("headers that Celery does not know", Message(headers={"customer": "c9"}), tells("customer")),
    right("shadow: another name for monitors", Message(headers={"shadow": "other"}), tells("shadow")),
    right("no argsrepr", Message(headers={"argsrepr": None})),
    right("no root_id", Message(headers={"root_id": None}), tells("root_id")),
    right("lang is not py", Message(headers={"lang": "js"})),
    right("time limits in the header", Message(headers={"timelimit": [50, 40]}), tells("timelimit")),
    right("retries in the header", Message(headers={"retries": 3}), tells("retries")),
    Situation("too few arguments", "Task.typing", PLAIN, needs_two, message=Message(b"[[1], {}, {}]")),
    Situation(
        "an unknown keyword argument", "Task.typing", PLAIN, needs_two, message=Message(b'[[1, 2], {"three": 3}, {}]')
    ),
    Situation(
        "the task is unknown",
        "imports",
        PLAIN,
        returns,
        message=Message(headers={"task": "no.such.task"}),
        end="settled",
    ),
    wrong("protocol 1, the task is unknown", old(task="no.such.task")),
    wrong("no headers, and the body is no task", Message(b'{"hello": "world"}', has_headers=False)),
    wrong("no headers, and the body is a list", Message(b"[1, 2]", has_headers=False)),
    wrong("no headers, and the body is no JSON", Message(b"hello", has_headers=False), intended=KEPT),
    wrong("the body is empty, without headers", Message(b"", has_headers=False)),
    wrong("the body is no JSON", Message(b"{hello"), intended=KEPT),
    Situation(
        "the body has two parts instead of three",
        "message",
        SHORT,
        returns,
        message=Message(b"[[], {}]"),
        end="settled",
        when="before",
        patience=8,
        shows=["exit code"],
        intended=FATAL,
    ),
    Situation(
        "a correct task after a body of two parts",
        "message",
        SHORT,
        returns,
        when="before",
        patience=8,
        shows=["exit code"],
        intended=FATAL,
    ),
    Situation(
        "the header has no id",
        "message",
        NAMELESS,
        returns,
        message=Message(headers={"id": None}),
        end="settled",
        when="before",
        patience=8,
        shows=["exit code"],
        intended=FATAL,
    ),
    Situation(
        "a correct task after a header without an id",
        "message",
        NAMELESS,
        returns,
        when="before",
        patience=8,
        shows=["exit code"],
        intended=FATAL,
    ),
    wrong("the content type is unknown", Message(content_type="application/x-unknown"), intended=TOLD),
    Situation(
        "pickle, which is not accepted",
        A,
        PLAIN,
        returns,
        end="settled",
        intended=TOLD,
        message=Message(
            pickle.dumps(((7,), {}, {})), content_type="application/x-python-serialize", content_encoding="binary"
        ),
    ),
    Situation(
        "pickle, which is accepted", A, WIDE, returns, shows=["result"], calls=[{"args": (7,), "serializer": "pickle"}]
    ),
    Situation(
        "yaml, which is accepted", A, WIDE, returns, shows=["result"], calls=[{"args": (7,), "serializer": "yaml"}]
    ),
    Situation(
        "msgpack, which is accepted",
        A,
        WIDE,
        returns,
        shows=["result"],
        calls=[{"args": (7,), "serializer": "msgpack"}],
    ),
    Situation(
        "the body is compressed",
        "task_compression",
        PLAIN,
        returns,
        shows=["result"],
        calls=[{"args": (7,), "compression": "zlib"}],
    ),
    wrong("the arguments are no list", Message(b"[7, {}, {}]")),
    wrong("the keyword arguments are no mapping", Message(b"[[], [7], {}]")),
]
