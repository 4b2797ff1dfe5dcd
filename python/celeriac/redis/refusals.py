"""The errors by which a node of a cluster refuses a command, which then has had no effect."""

from __future__ import annotations

import re

#: The keys are on their way to another node.
MOVING = ("ASK", "TRYAGAIN")
#: Another node has the keys, or may soon have them. A node that becomes a replica ends a blocking pop by `UNBLOCKED`.
ELSEWHERE = ("MOVED", "CLUSTERDOWN", "UNBLOCKED")
#: Newer versions of redis-py have these classes, whose texts lack the code.
CLASSES = {
    "AskError": "ASK",
    "ClusterCrossSlotError": "CROSSSLOT",
    "ClusterDownError": "CLUSTERDOWN",
    "MovedError": "MOVED",
    "TryAgainError": "TRYAGAIN",
}
REMEDY = "Use the scheme rediscluster:// (with TLS redisscluster://) and no database, and import celeriac.redis."


def words_of(error: object) -> list[str]:
    """The code of an error reply, and its further words."""
    # A pipeline puts the command before the reply.
    text = str(error).rpartition("of pipeline caused error: ")[2] if isinstance(error, Exception) else ""
    words = re.findall(r"\w+", text)
    code = CLASSES.get(type(error).__name__)
    return [code, *words] if code else words or [""]


def refusal_of(error: object, slot: int) -> str | None:
    """The code of a refusal that passes. That for a key in another slot does not, such as one of the app's own."""
    code, *words = words_of(error)
    if code in ("ASK", "MOVED") and words[:1] != [str(slot)]:
        return None
    return code if code in MOVING or code in ELSEWHERE else None


def shows_cluster(error: object) -> bool:
    """Whether a client for one server has met a cluster."""
    return words_of(error)[0] in ("MOVED", "CROSSSLOT") or "not allowed in cluster mode" in str(error)
