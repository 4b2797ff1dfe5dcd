"""For `celeriac check`: finds the permissions that the Redis user lacks, without running any of the commands."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import partial
from typing import Any

from kombu import Connection

from ..kept_revokes import NAMESPACES
from ..report.connection import alternate

#: The commands that the worker uses on keys, each with the number of arguments that it needs after its key.
COMMANDS = {
    "DEL": 0, "EXISTS": 0, "GET": 0, "HDEL": 1, "HEXISTS": 1, "HGET": 1, "HSET": 2, "LLEN": 0, "LPUSH": 1, "LRANGE": 2,
    "LTRIM": 2, "PEXPIRE": 1, "RPUSH": 1, "SADD": 1, "SET": 1, "SMEMBERS": 0, "SREM": 1, "ZADD": 2, "ZRANGE": 2,
    "ZRANGEBYSCORE": 2, "ZREM": 1, "ZSCAN": 1, "ZSCORE": 1,
}  # fmt: skip
#: Samples of the worker's own keys. They follow the first prefix in `NAMESPACES` that the user may access.
OWN_KEYS = ("owners", "queues", "exchanges", "owner.name", "consumers.name", "bound.name")


class Rehearsal:
    """Tests permissions. Redis checks a command when a transaction queues it, and this transaction never runs.

    For a user without `MULTI`, a script asks instead, which needs Redis 7.
    """

    def __init__(self, pool: Any) -> None:
        self.connection = pool.get_connection("PING")
        self.socket = self.connection._sock
        self.has_multi = self.refusal_of("MULTI") is None
        if self.has_multi and self.send("PING") not in (b"QUEUED", "QUEUED"):
            raise RuntimeError("this server does not queue the commands of a transaction")

    def send(self, *words: Any) -> Any:
        # redis-py would connect again, and run the command outside of the transaction.
        if self.connection._sock is not self.socket:
            raise ConnectionError("the connection was lost")
        self.connection.send_command(*words, check_health=False)
        return self.connection.read_response()

    def refusal_of(self, *words: Any) -> Exception | None:
        from redis import ResponseError  # other apps need not have redis-py

        try:
            self.send(*words)
        except ResponseError as error:
            refusal: Exception = error
            return refusal
        return None

    def denies(self, *words: Any) -> bool:
        if self.has_multi:
            refusal = self.refusal_of(*words)
            return type(refusal).__name__ == "NoPermissionError" or "unknown" in str(refusal).lower()
        return not self.send("EVAL", "return redis.acl_check_cmd(unpack(ARGV))", 0, *words)

    def denies_key(self, key: str | bytes) -> bool:
        """A script needs the right to read and to write each of its keys."""
        return self.denies("EVAL", "return 0", 1, key)

    def denied_commands(self, commands: dict[str, int], key: str | bytes) -> list[str]:
        return [f"+{name.lower()}" for name, count in commands.items() if self.denies(name, key, *[0] * count)]


def broker_rights(app: Any, role: str, url: str, host: str, port: int | None, uses: Any, timeout: float) -> Any:
    """Returns the missing rules of `ACL SETUSER`, and facts about the server, for `crates/cli/src/check/rights.rs`.

    `basics` has the rules that every worker needs. Each of `uses` is one use of the broker, given as a list of steps,
    and gets its own list. `role` chooses the connection: `read`, `write` or `control` (`celeriac_control_url`).
    """
    if role == "control":
        connection = Connection(url)
    else:
        connection = address(app.connection_for_read if role == "read" else app.connection_for_write, host, port)
    limits = {"socket_timeout": timeout, "socket_connect_timeout": timeout, "retry_on_timeout": False}
    connection.transport_options = {**connection.transport_options, **limits}
    # Unlike `connection.channel()`, this tries once.
    channel = connection.transport.create_channel(connection.transport)
    eviction = eviction_policy(channel.client)
    redis = Rehearsal(channel.pool)
    # A credential provider is not asked for its user's name, so the advice shows a placeholder.
    login = channel.pool.connection_kwargs
    user = login.get("username") or ("USER" if login.get("credential_provider") else "default")
    server = {"user": user, "eviction": eviction}
    topics = partial(channel_names, channel, "sentinel_fanout_compat=true" in url)
    if redis.denies("EVAL", "return 0", 0):  # all tests of keys need it, so nothing else is reported
        return {**server, "basics": ["+eval"], "has_tracking": True, "may_block": True, "uses": []}
    return {
        **server,
        "basics": list(denied_basics(redis, channel)),
        "has_tracking": not redis.denies("CLIENT", "TRACKING", "OFF"),
        "may_block": not redis.denies("BRPOPLPUSH", *[channel.global_keyprefix + channel.unacked_key] * 2, 1),
        "uses": [list(dict.fromkeys(denied_steps(redis, channel, topics, steps))) for steps in uses],
    }


def eviction_policy(client: Any) -> str | None:
    """The policy in force, or `None` if the server does not tell. Hosted servers refuse `CONFIG`, but seldom `INFO`."""
    from redis import ResponseError

    questions = (partial(client.info, "memory"), partial(client.config_get, "maxmemory*"))
    for ask in questions:
        with suppress(ResponseError):
            facts = {name.replace("-", "_"): str(value) for name, value in ask().items()}
            if policy := facts.get("maxmemory_policy"):
                return "noeviction" if facts.get("maxmemory") == "0" else policy
    return None


def address(connect: Any, host: str, port: int | None) -> Any:
    """The connection to one of the URLs of a failover list."""
    first = connect()
    for url in first.alt[1:] if (first.hostname, first.port) != (host, port) else ():
        with suppress(ValueError):  # the report has a note on it
            other = alternate(connect, url.strip())
            if (other.hostname, other.port) == (host, port):
                return other
    return first


def denied_basics(redis: Rehearsal, channel: Any) -> Iterator[str]:
    prefix = channel.global_keyprefix
    yield from denied_keys(redis, prefix, (channel.unacked_key, channel.unacked_index_key, channel.unacked_mutex_key))
    own = next((prefix + name for name in NAMESPACES if not redis.denies_key(f"{prefix}{name}owners")), None)
    if own is None:
        yield f"~{prefix}{NAMESPACES[0]}*"
        return
    if any(denied_keys(redis, own, OWN_KEYS)):
        yield f"~{own}*"
    yield from redis.denied_commands(COMMANDS, f"{own}owners")
    yield from (f"+{words[0].lower()}" for words in (["TIME"], ["EVALSHA", "0" * 40, "0"]) if redis.denies(*words))


def denied_steps(
    redis: Rehearsal, channel: Any, topics: Callable[..., list[str]], steps: Iterable[list[str]]
) -> Iterator[str]:
    """The missing rules to use a queue's `lists` or an exchange's `table` of bindings, or to `publish` or subscribe."""
    # `name` is the queue or the exchange, and `key` is the routing key, which only the last two actions use.
    prefix = channel.global_keyprefix
    for action, name, key in steps:
        if action == "lists":
            lists = [channel._q_for_pri(name, step) for step in channel.priority_steps]
            yield from denied_keys(redis, prefix, lists)
        elif action == "table":
            yield from denied_keys(redis, prefix, [channel.keyprefix_queue % name])
        else:
            for topic in topics(name, key):
                command = "PUBLISH" if action == "publish" else "PSUBSCRIBE" if "*" in topic else "SUBSCRIBE"
                if redis.denies(command, topic, *[""] * (action == "publish")):
                    yield f"+{command.lower()} &{topic}"


def channel_names(channel: Any, has_old_names: bool, exchange: str, key: str) -> list[str]:
    """The channels of a fanout exchange. `has_old_names` adds kombu's old one for sentinels, with `{db}` unfilled."""
    has_key = key and (channel.fanout_patterns or exchange.startswith("celeriac."))  # `crates/redis/src/channels.rs`
    rest = (f"{exchange}/{key}" if has_key else exchange).replace("#", "*")
    given = channel.fanout_prefix  # a transport option: a prefix, true for kombu's default, or false for none
    old = given if isinstance(given, str) else type(channel).keyprefix_fanout if given else ""
    new = old.replace("{db}", str(channel.pool.connection_kwargs.get("db", 0)))
    return [channel.global_keyprefix + prefix + rest for prefix in ([new, old] if has_old_names else [new])]


def denied_keys(redis: Rehearsal, prefix: str, names: Iterable[str]) -> Iterator[str]:
    """A rule for each denied key. `?` stands for the control characters in the names of kombu's priority lists."""
    return (re.sub(r"[\x00-\x1f]", "?", f"~{prefix}{name}") for name in names if redis.denies_key(prefix + name))
