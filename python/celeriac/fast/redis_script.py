"""Runs a Lua script on an idle connection of redis-py's pool, without the layers of its client.

Addresses, TLS, logins and timeouts therefore stay redis-py's, and the worker has no further connection.
"""

from __future__ import annotations

import os
from typing import Any

import redis

ONE_KEY = b"*7\r\n%b$1\r\n1\r\n" + b"$%d\r\n%b\r\n" * 4


class Unanswered(Exception):
    """The connection has failed. The script may have run."""


class Script:
    """A script that replies with a string. That begins with `KEYS[1]`, which shows that the reply is this call's."""

    def __init__(self, source: str) -> None:
        self.head = bulks([b"EVAL", " ".join(source.split()).encode()])

    def command(self, keys: list[bytes], arguments: list[bytes]) -> bytes:
        if len(keys) == 1 and len(arguments) == 3:  # a result outside of a chord
            (key,), (first, second, third) = keys, arguments
            return ONE_KEY % (self.head, len(key), key, len(first), first, len(second), second, len(third), third)
        words = [b"%d" % len(keys), *keys, *arguments]
        return b"*%d\r\n%b%b" % (2 + len(words), self.head, bulks(words))

    def run(self, pool: Any, keys: list[bytes], arguments: list[bytes]) -> bytes | None:
        """The rest of the reply, or `None` if no connection is idle. Raises `Unanswered` and `redis.ResponseError`."""
        if pool.pid != os.getpid():  # the connections are those of the process that has forked this one
            return None
        command, idle = self.command(keys, arguments), pool._available_connections
        try:
            connection = idle.pop()
        except IndexError:
            return None
        try:
            if connection._sock is None:
                return None
            connection.send_packed_command([command])
            reply = connection.read_response(disable_decoding=True)
            if type(reply) is not bytes or not reply.startswith(keys[0]):
                raise Unanswered
            return reply[len(keys[0]) :]
        except redis.ResponseError:
            raise
        except BaseException as error:  # a time limit too: the next command must not get this one's reply
            connection.disconnect()
            if isinstance(error, (redis.ConnectionError, redis.TimeoutError)):
                raise Unanswered from None
            raise
        finally:
            idle.append(connection)


def bulks(words: list[bytes]) -> bytes:
    return b"".join([b"$%d\r\n%b\r\n" % (len(word), word) for word in words])
