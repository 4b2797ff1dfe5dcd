"""Tells a message that continues a resumable task from a new call with the same id.

A *call* is one send of a task, with all its retries and handovers. Its *record* holds its checkpoints. A call that is
killed, revoked or purged cannot remove that record, so the next call with the same id has to ignore it.
"""

from __future__ import annotations

from typing import Any
from uuid import NAMESPACE_OID, uuid4, uuid5

from celery.exceptions import Reject, Retry

from ..compat.requests import is_random, is_redelivered
from .record import Record, new_record

#: The header with a random text for a call whose id may have been used before. All later messages inherit it.
TOKEN = "celeriac_call"
#: The header in which the command `celeriac failed retry` names the task that has failed.
RETRY_OF = "celeriac_retry_of"
#: On these brokers, both celeriac and kombu mark every message that comes again.
MARKING_BROKERS = ("amqp", "pyamqp", "librabbitmq", "postgres", "redis", "sentinel")


class Message:
    """The message of the current request. An *original* is neither a retry nor the copy of a handover."""

    def __init__(self, task: Any) -> None:
        self.task = task
        self.request = request = task.request
        self.id = str(request.id)
        self.label = f"{task.name}[{self.id}]"
        self.call = self.call_of(self.id)
        self.failed_id = str(request.get(RETRY_OF) or "")
        self.token = str(request.get(TOKEN) or "")
        #: Tells calls with one id apart. `send_task` and other languages add no token, so the sending process serves.
        self.sender = self.token or str(request.get("origin") or "")
        self.handovers = request.get("celeriac_handovers") or 0
        #: Orders the messages of a call: the list is greater for each later one.
        self.number = [request.retries or 0, self.handovers]
        self.is_original = not (any(self.number) or self.failed_id)
        self.is_redelivered = is_redelivered(request)
        #: Whether nothing shows an earlier run.
        self.is_first = self.is_original and not self.is_redelivered

    def call_of(self, task_id: str) -> str:
        """A digest of the id, the task and its arguments."""
        arguments = (self.request.get(name) or "" for name in ("argsrepr", "kwargsrepr"))
        call = "\n".join(map(str, (task_id, self.task.name, self.request.replaced_task_nesting or 0, *arguments)))
        return str(uuid5(NAMESPACE_OID, call.encode(errors="replace").decode()))

    def new_record(self) -> Record:
        """An empty record. Its `key` seeds the idempotency keys. A random id or a token makes that survive its loss."""
        first_id = self.failed_id or self.id
        unique = first_id if is_random(first_id) else self.token
        key = self.call_of(unique) if unique else None
        return {**new_record(self.call, key), "sender": self.sender}

    def continues(self, record: Record, has_ended: bool) -> bool:
        """Whether a record with this id and arguments is from this call. `has_ended`: the record's call is over."""
        if self.request.is_eager:  # `run_interrupted` has a store for each call
            return True
        if self.handovers:  # the run before it has replaced any older record
            return True
        if self.token and "sender" in record:  # two tokens decide for certain
            return bool(record["sender"] == self.token)
        if not self.is_original:  # a retry, also by `failed retry`, follows a run that has replaced any older record
            return True
        if record.get("sender", self.sender) != self.sender:  # another process has sent it; a missing sender matches
            return False
        if self.request.get("x-death") and is_random(self.id):  # it is back from a dead-letter queue
            return True
        if has_ended:
            return False
        if self.is_redelivered:
            return True
        # A broker that marks no redeliveries may still repeat a message, and only that can explain the same random id.
        return is_random(self.id) and not marks_redeliveries(self.task.app.conf)

    def is_ended_by(self, error: BaseException) -> bool:
        """Whether the call is over when its task raises this."""
        if isinstance(error, Reject):
            # Other brokers, such as SQS, may deliver it again even without `requeue`.
            return not error.requeue and marks_redeliveries(self.task.app.conf)
        return isinstance(error, Exception) and not isinstance(error, Retry)


def with_token(options: dict[str, Any]) -> dict[str, Any]:
    """Adds a new token to the options of `apply_async` for a given id. A retry is no new call, and gets none."""
    headers = options.get("headers") or {}
    if options.get("retries") or RETRY_OF in headers:
        return options
    return {**options, "headers": {**headers, TOKEN: str(uuid4())}}


def marks_redeliveries(conf: Any) -> bool:
    urls = conf.broker_read_url or "amqp://"
    transport = conf.broker_transport or (urls if isinstance(urls, str) else urls[0])
    has_acks = (conf.broker_transport_options or {}).get("ack_emulation", True)
    return bool(has_acks) and str(transport).startswith(MARKING_BROKERS)
