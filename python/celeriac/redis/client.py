"""Clients of redis-py that repeat what a node has refused, for a limited time.

A lost connection is no refusal: the command may have had its effect, so the caller decides, as on one server.
"""

from __future__ import annotations

from time import monotonic, sleep
from typing import Any

import redis

from .refusals import refusal_of

#: The seconds for which a command waits for a slot that moves, and for a cluster that is down.
PATIENCE, PATIENCE_IF_DOWN = 30.0, 5.0
#: A pause is a tenth of the time waited so far, within these seconds.
SHORTEST, LONGEST = 0.005, 0.5


class Wait:
    """The attempts of one command or pipeline."""

    def __init__(self, pool: Any) -> None:
        self.slot: int = getattr(pool.connection_kwargs.get("cluster"), "slot", -1)  # `from_url` has no cluster
        self.since = monotonic()

    def pause(self, error: Exception) -> None:
        """Returns when the next attempt is due. It raises if the error is no refusal, or the time is over."""
        if not (code := refusal_of(error, self.slot)):
            raise error
        waited = monotonic() - self.since
        if waited > (PATIENCE_IF_DOWN if code == "CLUSTERDOWN" else PATIENCE):
            raise redis.ConnectionError(f"The Redis Cluster has answered {code} for {waited:.0f} s") from error
        sleep(min(max(waited / 10, SHORTEST), LONGEST))


class Repeating:
    """For a subclass of `redis.Redis`."""

    connection_pool: Any

    def execute_command(self, *args: Any, **options: Any) -> Any:
        wait = None
        while True:
            try:
                return super().execute_command(*args, **options)  # type: ignore[misc]
            except redis.ResponseError as error:
                wait = wait or Wait(self.connection_pool)
                wait.pause(error)


class RepeatingPipeline:
    """For a subclass of redis-py's `Pipeline`."""

    connection_pool: Any
    command_stack: list[Any]
    scripts: set[Any]
    transaction: bool
    explicit_transaction: bool
    watching: bool
    #: It lasts while `Redis.transaction` begins again and again.
    watch_wait: Wait | None = None

    def immediate_execute_command(self, *args: Any, **options: Any) -> Any:
        return self.while_watching(super().immediate_execute_command, *args, **options)  # type: ignore[misc]

    def while_watching(self, call: Any, *args: Any, **options: Any) -> Any:
        """A refusal may end the `WATCH`, so the caller has to begin again, as after a change of its keys."""
        try:
            return call(*args, **options)
        except redis.ResponseError as error:
            self.watch_wait = self.watch_wait or Wait(self.connection_pool)
            self.watch_wait.pause(error)
            raise redis.WatchError(str(error)) from error

    def execute(self, raise_on_error: bool = True) -> list[Any]:
        execute = super().execute  # type: ignore[misc]
        if self.watching:
            return self.while_watching(execute, raise_on_error)  # type: ignore[no-any-return]
        wait, commands, scripts = Wait(self.connection_pool), self.command_stack, self.scripts
        is_atomic = self.transaction or self.explicit_transaction
        answers: list[Any] = [None] * len(commands)
        left = list(range(len(commands)))
        while left:
            self.command_stack, self.scripts = [commands[place] for place in left], scripts
            self.explicit_transaction = is_atomic
            try:
                new = execute(raise_on_error=False)
            except redis.ResponseError as error:  # a transaction is refused as a whole
                wait.pause(error)
                continue
            for place, answer in zip(left, new):
                answers[place] = answer
            if left := [place for place in left if not is_atomic and refusal_of(answers[place], wait.slot)]:
                wait.pause(answers[left[0]])
        if raise_on_error:
            self.raise_first_error(commands, answers)  # type: ignore[attr-defined]
        return answers


class Pipeline(RepeatingPipeline, redis.client.Pipeline):
    pass


class Client(Repeating, redis.Redis):
    def pipeline(self, transaction: bool = True, shard_hint: Any = None) -> Pipeline:
        return Pipeline(self.connection_pool, self.response_callbacks, transaction, shard_hint)
