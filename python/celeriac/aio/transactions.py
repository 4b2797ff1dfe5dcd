"""The async form of `celeriac.postgres.send_in`. The caller's connection works on its loop, the broker's in threads."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from celery.canvas import Signature
from celery.result import AsyncResult, GroupResult

from ..compat.signatures import app_of
from .results import detach, unsubscribed
from .sending import THREADS, send
from .threads import Threads, shared


async def send_in(transaction: Any, signature: Signature, /, **options: Any) -> AsyncResult | GroupResult:
    """Stores a task, chain, group or chord in an open transaction, so that it exists exactly if that commits.

    `transaction` is an asynchronous session or connection of SQLAlchemy, or an `AsyncConnection` of psycopg. The
    options and the result are those of `apply_async`. Wait for the result only after the commit.

    Raises `celeriac.postgres.TransactionError` unless that transaction can write to the broker's database.
    """
    from ..postgres.transactions.async_callers import async_caller_of
    from ..postgres.transactions.call import Call
    from ..postgres.transactions.in_tests import frozen, is_test

    app, caller = app_of(signature, "send_in"), await async_caller_of(transaction)
    caller.plain.require_transaction()  # `plain` is the synchronous view of the same connection
    # A test's broker is not its database, or it never commits. So the ids are chosen now, and a hook sends later.
    if is_test(app, caller.plain.connection):
        with unsubscribed(app.backend):  # freezing would subscribe this thread to the results
            signature, result = frozen(signature, options)
        await caller.after_commit(partial(send, signature, **options))
        return detach(result)  # the result object gets a backend without subscriptions

    async def in_thread(function: Callable[..., None], *args: Any) -> None:
        # `shared` keeps one pool of threads for each app. `None, ""` is no timeout, and so no text for its error.
        await shared((send_in, app), lambda: Threads(THREADS)).call(partial(function, *args), None, "")

    call = Call(app)
    caller.plain.require_postgres()
    # The query `question` shows whether the caller's transaction can write to the broker's database.
    await in_thread(call.destination.prepare)
    await in_thread(call.destination.check, await caller.fetch(call.destination.question))
    with call.collecting():  # the messages become `call.rows` instead of being published
        result = await send(signature, **options)
    if call.rows:
        call.conclude(await caller.fetch(*call.insert()))  # raises if the insert has found no exchange or queue
    return result
