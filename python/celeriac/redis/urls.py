"""The URLs of a cluster, and the prefix of its keys."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any
from urllib.parse import urlsplit

Node = tuple[str, int]

SCHEMES = PLAIN, SECURE = "rediscluster", "redisscluster"
SPELLINGS = {PLAIN: PLAIN, SECURE: SECURE, "redis+cluster": PLAIN, "rediss+cluster": SECURE}
DEFAULT_PORT = 6379
DEFAULT_PREFIX = "{celeriac}"
#: A scheme, a login, the hosts and the rest.
PARTS = re.compile(r"([^:]*)://([^/?]*@)?([^/?]*)(.*)", re.DOTALL)


def is_cluster(url: Any) -> bool:
    """Also for a misspelled scheme. kombu would read `redis+clusters://host` as `localhost`."""
    return isinstance(url, str) and bool(re.match(r"(?i)\s*rediss?[\w+.-]*cluster[\w+.-]*://", url))


def normalised(text: str) -> str:
    """One URL for each node, with one of `SCHEMES`, and separated by semicolons as kombu reads them."""
    urls = []
    for url in filter(None, map(str.strip, re.split(r";(?=\s*(?:[\w+.-]+://|$))", text))):
        scheme, login, hosts, rest = parts.groups("") if (parts := PARTS.match(url)) else ("", "", "", "")
        if scheme.lower() not in SPELLINGS:
            raise ValueError(f"The URL of a Redis Cluster begins with {PLAIN}:// or {SECURE}://, not with {scheme}://")
        path, mark, query = rest.partition("?")
        if path.strip("/") not in ("", "0"):
            raise ValueError("A Redis Cluster has only database 0")
        if misplaced := re.search(r"(?:^|&)(hash_tag|global_keyprefix)=", query):
            raise ValueError(f"In a Python app, {misplaced[1]} is a transport option, and no part of the URL")
        login = login.replace(";", "%3B").replace("[", "%5B").replace("]", "%5D")
        urls += [f"{SPELLINGS[scheme.lower()]}://{login}{host.strip()}/0{mark}{query}" for host in hosts.split(",")]
    nodes_of(urls)
    return ";".join(urls)


def nodes_of(urls: list[str]) -> list[Node]:
    parts = [urlsplit(url) for url in urls]
    if not all(part.hostname for part in parts):
        raise ValueError("The URL of a Redis Cluster names no host")
    return [(str(part.hostname), part.port or DEFAULT_PORT) for part in parts]


def prefix_of(options: Mapping[str, Any] | None) -> str:
    """What precedes all keys with these transport options: `hash_tag`, followed by `global_keyprefix`."""
    tag, given = (str((options or {}).get(name) or "") for name in ("hash_tag", "global_keyprefix"))
    prefix = (f"{{{tag}}}" if tag and "{" not in tag else tag) + given or DEFAULT_PREFIX
    if not re.match(r"[^{]*\{[^}]+\}", prefix):
        advice = "In a Redis Cluster, global_keyprefix must contain a hash tag such as {app}"
        raise ValueError(f"{advice}, but it is {prefix!r}")
    return prefix
