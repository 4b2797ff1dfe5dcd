"""The explicit call. Its imports wait for its first use, so that gevent or eventlet can patch before."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from celery.canvas import Signature
    from celery.result import AsyncResult, GroupResult


def send_in(transaction: Any, signature: Signature, /, **options: Any) -> AsyncResult | GroupResult:
    """Stores a task, chain, group or chord in an open transaction, so that it exists exactly if that commits.

    `transaction` is a connection of Django or psycopg, or a session or connection of SQLAlchemy. The options and the
    result are those of `apply_async`. Wait for the result only after the commit.

    Raises `TransactionError` unless the connection is in a transaction that can write to the broker's database.
    """
    from ...compat.signatures import app_of
    from .call import Call
    from .callers import caller_of
    from .in_tests import frozen, is_test

    app, caller = app_of(signature, "send_in"), caller_of(transaction)
    if not is_test(app, transaction):
        return Call(app).run(caller, partial(signature.apply_async, **options))
    caller.require_transaction()
    signature, result = frozen(signature, options)
    caller.after_commit(partial(signature.apply_async, **options))
    return result
