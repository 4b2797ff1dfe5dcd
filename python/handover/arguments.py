"""Separates what Celery understands of a command line from what only celeriac does."""

from __future__ import annotations

import os
import re

OWN_COMMANDS = (
    "check", "check-worker", "demo", "export-config", "failed", "limits", "monitor", "postgres", "probe", "redis",
    "schedule", "show",
)  # fmt: skip
#: celeriac's own options, and whether each takes a value. They do not affect tasks, so Celery runs without them.
OWN_OPTIONS = {
    "--gossip": True,
    "--http": True,
    "--ignore-unsupported": False,
    "--liveness-file": True,
    "--liveness-timeout": True,
}
OWN_POOLS = ("asyncio", "spawn")
#: The commands that have these options and pools.
SERVICES = ("beat", "multi", "worker")
#: Celery's global options with a value (`celery/bin/celery.py`).
GLOBAL_OPTIONS = ("-A", "--app", "-b", "--broker", "--config", "--loader", "--result-backend", "--workdir")


def split(words: list[str]) -> tuple[list[str], str, list[str]]:
    """The global options, the command and its arguments. The command is empty if there is none."""
    at = 0
    while at < len(words) and words[at].startswith("-"):
        # The pattern matches combined short options whose last one has a value, such as `-qA proj`.
        takes_value = words[at] in GLOBAL_OPTIONS or re.fullmatch("-[qC]+[Ab]", words[at])
        at += 2 if takes_value else 1
    return words[:at], "".join(words[at : at + 1]), words[at + 1 :]


def without_own_options(arguments: list[str]) -> tuple[list[str], list[str]]:
    """The arguments for Celery, and the names of the options that were removed."""
    kept, removed = [], []
    remaining = iter(arguments)
    for word in remaining:
        name = option_name(word)
        if name not in OWN_OPTIONS:
            kept.append(word)
            continue
        removed.append(name)
        if OWN_OPTIONS[name] and "=" not in word:
            next(remaining, None)
    return kept, removed


def unavailable(arguments: list[str]) -> str | None:
    """Names an option or pool that only celeriac has, and that cannot be dropped because it affects tasks."""
    for word, following in zip(arguments, [*arguments[1:], ""]):
        if option_name(word) == "--python":
            return "the option --python"
        # Matches `-P name`, `-Pname` and `--pool=name`, also with the `:nodes` of `multi` after the option.
        if pool := re.fullmatch(r"(?:-P|--pool)(?::[^=]+)?=?(.*)", word):
            name = pool[1] or following
            if name in OWN_POOLS:
                return f"the pool {name}"
    return None


def may_schedule(command: str, arguments: list[str]) -> bool:
    """Whether the command line starts a scheduler."""
    # A worker embeds one with `--beat` or `-B`, which may follow other short flags, as in `-EB`.
    embeds = any(re.match("-[DE]*B|--beat(:|$)", word) for word in arguments) or "CELERY_WORKER_BEAT" in os.environ
    return command == "beat" or (command in SERVICES and embeds)


def option_name(word: str) -> str:
    """Removes `=value`, and the `:nodes` of `multi`."""
    return re.split("[:=]", word)[0]
