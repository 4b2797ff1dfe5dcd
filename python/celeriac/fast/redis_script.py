"""The Lua script that stores a state. It runs on an idle connection of redis-py's pool, without its client's layers.

Addresses, TLS, logins and timeouts therefore stay redis-py's, and the worker has no further connection.
"""

from __future__ import annotations

import os
from socket import MSG_PEEK
from typing import Any, NamedTuple

import redis

#: A value of more bytes stays out of Lua. Redis would copy it beyond `maxmemory`, and serve nobody else meanwhile.
LARGE = 1 << 20

#: The argument `replaces` says which stored value may be overwritten: none, or one that is plainly no success. Any
#: other bytes allow overwriting exactly that value.
REPLACES_NOTHING, REPLACES_NO_SUCCESS = b"0", b"2"
#: The script replies with the key and an outcome: stored; stored and counted for its chord; not stored because of an
#: older value, which follows; not stored because the older value is too large to read.
STORED, COUNTED, OLDER, OLDER_IS_LARGE = b"s", b"c", b"o", b"l"
#: The connection has failed, so the script may have run.
UNANSWERED = b"?"

#: The arguments are the value, its lifetime, and what it replaces.
#: An older value without `SUCCESS` is no success, unless compression or a signature hides the word. Neither does if
#: `SUCCESS` is readable in the new value, and `status` in the old one.
#: The right to `STRLEN` is optional. Asking first keeps a denial out of the server's log.
STORE = f"""
    local key, value, call = KEYS[1], ARGV[1], redis.call
    local may = not redis.acl_check_cmd or redis.acl_check_cmd('STRLEN', key)
    local length = may and tonumber(redis.pcall('STRLEN', key))
    if length and length > {LARGE} then return key .. 'l' end
    local old = length ~= 0 and call('GET', key)
    if old and old ~= '' and old ~= ARGV[3] then
        local are_readable = ARGV[3] == '2' and value:find('SUCCESS', 1, true) and old:find('status', 1, true)
        if not are_readable or old:find('SUCCESS', 1, true) then return key .. 'o' .. old end
    end
    if ARGV[2] == '0' then call('SET', key, value) else call('SETEX', key, ARGV[2], value) end
    call('PUBLISH', key, value)
"""
#: Adds a part to its chord, except for the last part: Celery counts that one and sends the body.
#: `KEYS[2]` to `KEYS[4]` are `Part.keys`, `ARGV[4]` is the part's value, and `ARGV[5]` its position.
COUNT = """
    local size, added = tonumber(call('GET', KEYS[4])), tonumber(call('GET', KEYS[3])) or 0
    if not size or call('ZCOUNT', KEYS[2], '-inf', '+inf') + 1 < size + added then
        call('ZADD', KEYS[2], ARGV[5], ARGV[4])
        if ARGV[2] ~= '0' then for index = 2, 4 do call('EXPIRE', KEYS[index], ARGV[2]) end end
        return key .. 'c'
    end
"""
#: Redis hashes the text at each call, so a result outside of a chord gets the shorter script.
FOR_STATE, FOR_PART = (" ".join(f"{text} return key .. 's'".split()).encode() for text in (STORE, STORE + COUNT))
#: The command `EVAL FOR_STATE 1` in Redis's wire format, with placeholders for the key and the three arguments.
ONE_KEY = b"*7\r\n$4\r\nEVAL\r\n$%d\r\n%b\r\n$1\r\n1\r\n" % (len(FOR_STATE), FOR_STATE) + b"$%d\r\n%b\r\n" * 4
#: The connections without TLS, whose replies can be seen before they are read.
UNENCRYPTED = (redis.Connection, redis.UnixDomainSocketConnection)


class Part(NamedTuple):
    """What the script needs to count a result for its chord."""

    #: Celery's keys of the chord: its finished parts, the number of parts added later, and its size.
    keys: tuple[bytes, ...]
    value: bytes
    position: int


NO_PART = Part((), b"", 0)


def command(key: bytes, value: bytes, expires: int | None, replaces: bytes, part: Part = NO_PART) -> bytes:
    lifetime = b"%d" % (expires or 0)
    if not part.keys:
        return ONE_KEY % (len(key), key, len(value), value, len(lifetime), lifetime, len(replaces), replaces)
    keys, arguments = (key, *part.keys), (value, lifetime, replaces, part.value, b"%d" % part.position)
    words = (b"EVAL", FOR_PART, b"%d" % len(keys), *keys, *arguments)
    return b"*%d\r\n" % len(words) + b"".join([b"$%d\r\n%b\r\n" % (len(word), word) for word in words])


def run(pool: Any, command: bytes, key: bytes) -> bytes | None:
    """Returns the outcome, or `None` if no connection is idle. Raises `redis.ResponseError`."""
    if pool.pid != os.getpid():  # the connections are those of the process that has forked this one
        return None
    try:
        connection = pool._available_connections.pop()
    except IndexError:
        return None
    try:
        if connection._sock is None:
            return None
        connection.send_packed_command([command])
        return read_outcome(connection, key)
    except redis.ResponseError:
        raise
    except BaseException as error:  # a time limit too: the next command must not get this one's reply
        connection.disconnect()
        if isinstance(error, (redis.ConnectionError, redis.TimeoutError, OSError)):
            return UNANSWERED
        raise
    finally:
        pool._available_connections.append(connection)


def read_outcome(connection: Any, key: bytes) -> bytes:
    """Reads the script's reply. The usual one is compared as bytes; any other goes through redis-py's parser."""
    usual, socket = b"$%d\r\n%b%b\r\n" % (len(key) + 1, key, STORED), connection._sock
    if type(connection) in UNENCRYPTED and socket.recv(size := len(usual), MSG_PEEK) == usual:
        os.read(socket.fileno(), size)
        return STORED
    reply = connection.read_response(disable_decoding=True)
    if type(reply) is not bytes or not reply.startswith(key):
        raise redis.ConnectionError("the reply is that of another command")
    return reply[len(key) :]
