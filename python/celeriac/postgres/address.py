"""Parses and checks a PostgreSQL broker's URL and options. It needs no driver, so any process can show a URL."""

from __future__ import annotations

import math
import re
from dataclasses import dataclass, field
from functools import cache
from logging import getLogger
from typing import Any
from urllib.parse import quote, unquote

from .errors import Refused

logger = getLogger(__package__)

#: The parameters beside libpq's, which are also `broker_transport_options`.
DEFAULTS = {"schema": "celeriac", "visibility_timeout": "3600", "priority_order": "", "queue_order_strategy": ""}
STRATEGIES = ("round_robin", "priority", "sorted")
LOWEST_FIRST, HIGHEST_FIRST = "lowest_first", "highest_first"
#: kombu reads these options itself, and adds those of each retry policy. Every send is confirmed.
KOMBU_OPTIONS = (
    *("callback", "connect_retries_timeout", "errback", "interval_max", "interval_start", "interval_step"),
    *("confirm_publish", "max_retries", "on_revive", "retry_errors"),
)
SECRETS = ("password", "sslpassword", "oauth_client_secret", "scram_client_key", "scram_server_key")

#: As in libpq, a password may have a question mark. One before a parameter begins the query.
URL = re.compile(
    r"postgres(?:ql)?(?:\+\w+)?://(?:(?P<login>(?:[^/?]|\?(?!\w+=))*)@)?(?P<hosts>[^/?@]*)(?:/(?P<path>[^?@]*))?"
    r"(?:\?(?P<query>.*))?",
    re.DOTALL | re.IGNORECASE,
)
HOST = re.compile(r"(?:\[(?P<literal>[^]]*)\]|(?P<name>[^:\[\]]*))(?::(?P<port>\d*))?")
INVALID = (
    "its URL is not like postgresql://user:password@host:port/database?name=value; "
    "write / ? @ ; in a password as %2F %3F %40 %3B"
)
LIST = "it takes no list of URLs; name the hosts in one, as in postgresql://one,two/database, and write ; as %3B"


@dataclass(frozen=True)
class Hidden:
    """Holds a URL's secrets and its error as a kombu connection's `password`, so clones get them but logs do not."""

    secrets: tuple[tuple[str, str], ...] = field(repr=False)
    problem: str | None = field(repr=False)


class Address:
    """Where a broker is. An invalid one can still be shown, and `check` raises its error."""

    def __init__(self, client: Any) -> None:
        """Reads a kombu connection, and rewrites its URL without the secrets. `given` gets all parameters by name."""
        self.problem: str | None = None
        try:
            self.given = read_client(client)
        except ValueError as error:
            self.given, self.problem = {}, str(error)
        if isinstance(client.password, Hidden):
            self.given = {**dict(client.password.secrets), **self.given}
            self.problem = self.problem or client.password.problem
        secrets = tuple((name, self.given[name]) for name in SECRETS if name in self.given)
        client.hostname, client.uri_prefix, client.alt, client.cycle = self.url(mask=""), None, [], None
        client.password = Hidden(secrets, self.problem) if secrets or self.problem else None

        options = {name: value for name, value in client.transport_options.items() if value is not None}
        self.ignored = tuple(name for name in options if name not in DEFAULTS and name not in KOMBU_OPTIONS)
        self.schema, self.visibility_timeout, self.priority_order, self.queue_order = (
            self.given.get(name, str(options.get(name, default))) for name, default in DEFAULTS.items()
        )
        self.has_ssl_setting = bool(client.ssl)
        self.default_timeout = client.connect_timeout

    def __str__(self) -> str:
        return self.url()

    def url(self, mask: str | None = "**") -> str:
        """The URL with every part escaped. An empty mask leaves the secrets out, and `None` shows them."""
        rest = {name: quote(value, safe="/,:") for name, value in self.given.items()}
        login, password, path = (quote(self.given.get(name, ""), safe="") for name in ("user", "password", "dbname"))
        for name in SECRETS:
            if mask is not None and rest.pop(name, "") and mask:
                rest[name] = mask
        if password and mask != "":
            login += f":{mask or password}"
        hosts, ports = self.given.get("host", "").split(","), self.given.get("port", "").split(",")
        ports *= len(hosts) if len(ports) == 1 else 1  # a single port applies to all hosts
        written = ["user", "password", "dbname"]
        authority = ""
        # A socket or an address of IPv6 stays a parameter, where every parser of URLs takes it.
        is_plain = all(re.fullmatch(r"[\w.-]+:\d*", f"{host}:{port}", re.ASCII) for host, port in zip(hosts, ports))
        if is_plain and len(hosts) == len(ports):
            authority = ",".join(f"{host}:{port}" if port else host for host, port in zip(hosts, ports))
            written += ["host", "port"]
        query = "&".join(f"{quote(name)}={value}" for name, value in rest.items() if name not in written)
        return f"postgresql://{login}{'@' if login else ''}{authority}/{path}{'?' if query else ''}{query}"

    def check(self) -> None:
        """Raises `Refused` unless it can be used, and warns of what has no effect."""
        self.require_valid()
        for name in self.ignored:
            warn_once(f"PostgreSQL ignores {name} of broker_transport_options; it has {', '.join(DEFAULTS)}")
        if self.queue_order not in ("", *STRATEGIES):
            warn_once(f"queue_order_strategy: {self.queue_order!r} is not supported, so the queues take turns")
        if self.has_ssl_setting:
            warn_once("broker_use_ssl has no effect on PostgreSQL, which follows sslmode")
        if self.given.get("client_encoding", "utf8").lower().replace("-", "") != "utf8":
            warn_once(f"The broker {self} ignores client_encoding")

    def require_valid(self) -> None:
        if self.problem:
            raise Refused(f"The PostgreSQL broker is invalid: {self.problem}")
        # With `sslmode` the setting is tolerated, because the app's old broker needs it during a migration.
        if self.has_ssl_setting and "sslmode" not in self.given:
            raise Refused("broker_use_ssl: it does not apply to PostgreSQL; put sslmode=verify-full into the URL")
        if not re.fullmatch(r"(?!pg_)[A-Za-z0-9_-]{1,63}", self.schema):
            rule = "schema must have up to 63 letters, digits, _ and -, and not begin with pg_"
            raise self.refusal(f"{rule}, unlike {self.schema!r}")
        if not re.fullmatch(r"\d+\.?\d*(e[+-]?\d+)?", self.visibility_timeout):
            raise self.refusal(f"visibility_timeout must be a number of seconds, not {self.visibility_timeout!r}")
        if self.priority_order not in ("", LOWEST_FIRST, HIGHEST_FIRST):
            raise self.refusal(f"priority_order must be {LOWEST_FIRST} or {HIGHEST_FIRST}, not {self.priority_order!r}")
        if not re.fullmatch(r"\d+", timeout := self.given.get("connect_timeout", "0")):
            raise self.refusal(f"connect_timeout must be a whole number of seconds, not {timeout!r}")

    def refusal(self, reason: str) -> Refused:
        return Refused(f"Cannot use the broker {self}: {reason}")

    @property
    def place(self) -> tuple[str, str]:
        """Identifies the broker: its URL without secrets, and its schema."""
        return self.url(mask=""), self.schema

    @property
    def connect_timeout(self) -> float:
        """In seconds, and at least 2. For 0, which is no limit in libpq, kombu's timeout applies."""
        return max(2, int(self.given.get("connect_timeout", 0)) or math.ceil(self.default_timeout or 10))

    @property
    def parameters(self) -> dict[str, str]:
        """The given parameters that are for libpq."""
        return {name: value for name, value in self.given.items() if name not in DEFAULTS}


@cache
def warn_once(text: str) -> None:
    logger.warning("%s", text)


def read_client(client: Any) -> dict[str, str]:
    """As with kombu's other brokers, settings such as `broker_password` fill what the URL lacks."""
    if len(client.alt) > 1:
        raise ValueError(LIST)
    if not isinstance(client.password, (str, Hidden, type(None))):
        raise ValueError("its password must be a text")
    text = client.hostname or ""
    if "://" in text:
        given = read_url(f"{client.uri_prefix}+{text}" if client.uri_prefix else text)
    else:
        given = {"host": text} if text else {}
    password = client.password if isinstance(client.password, str) else None
    database = client.virtual_host if client.virtual_host != "/" else None
    settings = {"user": client.userid, "password": password, "port": client.port, "dbname": database}
    return {**{name: str(value) for name, value in settings.items() if value}, **given}


def read_url(url: str) -> dict[str, str]:
    """The URL's parts by libpq's names. No error quotes the URL, since an unescaped password may be anywhere."""
    parts = URL.fullmatch(url)
    pairs = [pair.partition("=") for pair in (parts and parts["query"] or "").split("&") if pair]
    if not parts or not all(re.fullmatch(r"\w+", name) and sign for name, sign, _ in pairs) or "%00" in url:
        raise ValueError(INVALID)
    user, _, password = (parts["login"] or "").partition(":")
    given = {"user": unquote(user), "password": unquote(password), "dbname": unquote(parts["path"] or "")}
    given.update(read_hosts(parts["hosts"].split(",")))
    given.update((name, unquote(value)) for name, _, value in pairs)
    # SQLAlchemy spells several hosts as host=one:5432&host=two:5432.
    hosts = [unquote(value) for name, _, value in pairs if name == "host"]
    if len(hosts) > 1 or (hosts and re.fullmatch(r"[\w.-]+:\d+", hosts[0])):
        given.update({name: value for name, value in read_hosts(hosts).items() if value})
    if given.get("ssl") == "true":  # libpq takes JDBC's spelling
        given.update(ssl="", sslmode="require")
    return {name: value for name, value in given.items() if value}


def read_hosts(texts: list[str]) -> dict[str, str]:
    hosts, ports = [], []
    for text in texts:
        if not (parts := HOST.fullmatch(text)):
            raise ValueError(INVALID)
        hosts.append(unquote(parts["literal"] or parts["name"] or ""))
        ports.append(parts["port"] or "")
    return {"host": ",".join(hosts), "port": ",".join(ports) if any(ports) else ""}
