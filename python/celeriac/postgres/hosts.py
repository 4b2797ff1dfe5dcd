"""libpq's parameters for each IP address. libpq would block on DNS, and give up a name whose address is a standby."""

from __future__ import annotations

import os
import random
import socket
import ssl
from collections.abc import Iterator

from .address import Address

DEFAULTS = {
    "fallback_application_name": "celeriac",
    # A connection is dead when the server's host has acknowledged nothing for 10 s.
    "tcp_user_timeout": "10000",
    "keepalives_idle": "5",
    "keepalives_interval": "2",
    "keepalives_count": "3",
}


def attempts(address: Address, reasons: list[str]) -> Iterator[dict[str, str]]:
    """The parameters of each attempt to connect, in order. An unresolvable host adds its error to `reasons`."""
    parameters = {**DEFAULTS, **address.parameters, "client_encoding": "UTF8"}
    if "service" in parameters or "PGSERVICE" in os.environ:  # only libpq knows its hosts
        yield {"target_session_attrs": "read-write", **parameters}
        return
    parameters.update(authorities(parameters))
    servers = servers_of(parameters)
    if given(parameters, "load_balance_hosts", "PGLOADBALANCEHOSTS") == "random":
        random.shuffle(servers)
    for server in servers:
        host = server.get("host", "")
        # There is nothing to resolve for a given address, the default host, a Unix socket, or an invalid list.
        if "hostaddr" in server or not host or host.startswith(("/", "@")) or "," in host:
            yield {**parameters, "host": "", "hostaddr": "", "port": "", **server}
            continue
        try:
            found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
        except (OSError, UnicodeError) as error:
            reasons.append(f"failed to resolve host {host!r}: {error}")
            continue
        for number in dict.fromkeys(str(each[4][0]) for each in found):
            yield {**parameters, "port": "", **server, "hostaddr": number}


def servers_of(parameters: dict[str, str]) -> list[dict[str, str]]:
    lists = {name: given(parameters, name, f"PG{name.upper()}").split(",") for name in ("host", "hostaddr", "port")}
    count = max(len(lists["host"]), len(lists["hostaddr"]))
    if any(len(values) not in (1, count) for values in lists.values()):  # libpq gets these lists, and reports them
        return [{name: ",".join(values) for name, values in lists.items()}]
    servers = ({name: values[place % len(values)] for name, values in lists.items()} for place in range(count))
    return [{name: value for name, value in server.items() if value} for server in servers]


def authorities(parameters: dict[str, str]) -> dict[str, str]:
    """Has `verify-full` trust the system's certificates, as the Rust side does. A wheel's libpq does not find them."""
    named, own = given(parameters, "sslrootcert", "PGSSLROOTCERT"), os.path.expanduser("~/.postgresql/root.crt")
    mode = given(parameters, "sslmode", "PGSSLMODE") or ("verify-full" if named == "system" else "")
    trusts_system = named == "system" or not (named or os.path.exists(own))
    if mode == "verify-full" and trusts_system and (bundle := ssl.get_default_verify_paths().cafile):
        return {"sslmode": mode, "sslrootcert": bundle}
    return {}


def given(parameters: dict[str, str], name: str, variable: str) -> str:
    return parameters.get(name) or os.environ.get(variable, "")
