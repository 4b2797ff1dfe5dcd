"""The tasks of `basic`, with a broker that refuses as many messages as a task says."""

from contextlib import suppress
from typing import Any
from unittest.mock import patch

from amqp.exceptions import RecoverableConnectionError
from basic import app, noop
from kombu.exceptions import OperationalError
from kombu.transport.memory import Channel

refusals = 0
stock_put = Channel._put


def put(channel: Any, *args: Any, **options: Any) -> None:
    global refusals
    if refusals:
        refusals -= 1
        raise RecoverableConnectionError("refused")
    stock_put(channel, *args, **options)


patch.object(Channel, "_put", put).start()


@app.task(name="send")  # type: ignore[untyped-decorator]
def send(refused: int, queues: list[str]) -> None:
    global refusals
    refusals = refused
    for queue in queues:
        with suppress(OperationalError):
            noop.apply_async(task_id="same", queue=queue, retry=False)
