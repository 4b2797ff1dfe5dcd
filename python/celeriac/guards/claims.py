"""Sends the body of a chord whose last part is killed, with Celery 5.7 and results in Redis.

The last part sets an expiring key, the *claim*, while it sends the body. If that part is killed and runs again while
its claim lasts, Celery sends no body. This guard has the messenger count the part again until the claim is gone. Other
tasks run meanwhile.

The part's message is not acknowledged during that wait, so a further kill delivers it a third time. A note in Redis
says that the part has ended. That delivery then only goes on waiting.

`end` is the part's `Ending` (`ending.py`), and `end.writes` has what the messenger is to write later.
"""

from __future__ import annotations

import math
import time
from contextlib import suppress
from typing import Any

from celery import states
from celery._state import _task_stack
from celery.app.task import Context
from celery.canvas import maybe_signature
from celery.exceptions import TimeLimitExceeded, WorkerLostError

from ..compat.patch import replace_once
from ..compat.requests import is_redelivered
from ..messenger import sends, writes
from . import ending
from .repeats import mark_body, skip, stored, task_of

#: A claim lasts for all the retries of `task_publish_retry_policy`: 21 s by default, but hours with many retries.
#: After so many seconds, a waiting part shortens it.
SHORTEN_AFTER = 20.0
#: The seconds that the claim then has left. A worker in Rust renews its own within them.
SHORTENED_CLAIM = 10
#: The note is a member of Celery's set of counted parts. The script does not create that set again after the chord.
ADD_NOTE = "if redis.call('SISMEMBER', KEYS[1], ARGV[1]) == 1 then redis.call('SADD', KEYS[1], ARGV[2]) end"

is_on = False
#: The class of backends that has the guard, if there is one.
guarded: tuple[type, ...] = ()


def guard(cls: type) -> None:
    """The part that completes a chord claims its body for some seconds, and replaces the claim once it has sent it."""

    def on_chord_part_return(self: Any, request: Any, state: str, result: Any, *args: Any, **kwargs: Any) -> Any:
        is_second_run = is_on and has_returned(request, result)
        end = ending.current()
        if not (request.id and request.group):
            return None
        claim = self.get_key_for_group(request.group, ".c")
        is_repeated = bool(end and end.is_repeated)
        if (is_second_run or is_repeated) and is_claimed(self.client, claim, request):
            # Only the messenger's attempts add the note, because they follow the part's hooks and its earlier writes.
            if is_repeated and state == states.SUCCESS:
                add_note(self, request)
            count_later(self, request, state, result, pauses=is_repeated)  # the first adds the note without delay
            return None
        if is_repeated:
            remove_note(self, request)
        if end and getattr(_task_stack.top, "acks_late", False):
            request.chord = release_unless_sent(maybe_signature(request.chord, app=self.app), end, self.client, claim)
        return original(self, request, state, result, *args, **kwargs)

    global guarded
    original, guarded = replace_once(cls, on_chord_part_return), (cls,)


def has_returned(request: Any, result: Any) -> bool:
    """Whether the part has run again, and has not been killed. A killed one sends no body, which may be on its way."""
    is_killed = isinstance(result, (WorkerLostError, TimeLimitExceeded))
    return is_redelivered(vars(request)) and not is_killed


def release_unless_sent(body: Any, end: ending.Ending, client: Any, claim: bytes) -> Any:
    """Wraps `body.delay` to delete the claim if the message has to wait, so that a rerun of the part sends the body.

    Without its claim, Celery leaves the chord's keys to expire, and does not delete them.
    """

    def delay(results: Any) -> None:
        del body.delay
        body.delay(results)
        end.confirm()
        if end.writes:
            with suppress(Exception):  # Celery would fail the chord
                client.delete(claim)

    body.delay = delay
    return body


def is_claimed(client: Any, key: bytes, request: Any) -> bool:
    """Whether another run has the claim. The request remembers since when, because a restricted user may lack `TTL`."""
    if (claim := client.get(key)) in (None, b"done", "done"):
        return False
    holder, shortens_at = getattr(request, "celeriac_claim", (None, math.inf))
    if claim != holder:
        request.celeriac_claim = claim, time.monotonic() + SHORTEN_AFTER
    elif time.monotonic() >= shortens_at:
        client.expire(key, SHORTENED_CLAIM)
        request.celeriac_claim = claim, math.inf  # or several parts would keep it alive
    return True


def count_later(backend: Any, request: Any, state: str, result: Any, pauses: bool) -> None:
    """Has the messenger count the part. The claim's holder may send the body, so that is marked."""
    mark_body(request, backend.app)
    end, arguments = ending.current(), {"request": request, "state": state, "result": result}
    name = end.name if end else request.task
    count = writes.store_call(backend, name, "on_chord_part_return", arguments)
    later = [writes.Write(writes.PAUSE), count] if pauses else [count]
    if end:
        end.confirm()  # a message that has to be sent again must not wait behind the count
        end.writes.extend(later)
    else:  # a part that does not run has no `Ending`
        writes.hand_over(backend.app, name, request.id, later)


def names_of(backend: Any, request: Any) -> tuple[bytes, str, str]:
    """The key of the chord's counted parts, Celery's member for this part, and the note that it has ended."""
    member = f"{request.id}:{'+inf' if request.group_index is None else request.group_index}"
    return backend.get_key_for_group(request.group, ".d"), member, f"{member}:ended"


def add_note(backend: Any, request: Any) -> None:
    key, member, note = names_of(backend, request)
    with suppress(Exception):  # without the note, the part merely runs again
        backend.client.register_script(ADD_NOTE)(keys=[key], args=[member, note])


def remove_note(backend: Any, request: Any) -> None:
    """Celery keeps the set of a failed chord, which may be sent again with the same ids."""
    key, _, note = names_of(backend, request)
    with suppress(Exception):  # a restricted user may lack the command, and the body must still be sent
        backend.client.srem(key, note)


def noted_success(task: Any, request: Any) -> dict[str, Any]:
    """The stored success of a part that has the note, or nothing."""
    key, _, note = names_of(task.backend, request)
    with suppress(Exception):  # the part runs, and its count meets the same error
        if task.backend.client.sismember(key, note):
            meta = stored(task, request.id)
            return meta if meta.get("status") == states.SUCCESS else {}
    return {}


def continue_waiting(name: str, task_id: Any, headers: dict[str, Any], embed: dict[str, Any]) -> Any:
    """The tracer's outcome for a part that has ended in an earlier run and waited for the claim. Otherwise `None`."""
    task = task_of(name)
    if not (embed.get("chord") and is_redelivered(headers) and isinstance(task.backend, guarded)):
        return None
    request = Context({**headers, **embed}, called_directly=False)
    if not (meta := ending.unhurried(noted_success, task, request)):
        return None
    may_have_sent = meta.get("children") or not task.trail
    if may_have_sent and not sends.are_durable(task.app):  # only another run replaces a lost message
        return None
    count_later(task.backend, request, states.SUCCESS, meta.get("result"), pauses=False)
    return skip(task, task_id, meta)
