"""Finds misspelled settings of Celery. An app has keys of its own beside them, so only a near miss counts."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from difflib import SequenceMatcher, get_close_matches
from typing import Any

from celery.app.defaults import NAMESPACES, flatten
from celery.utils.text import match_case

#: Each setting with its names from before Celery 4 (`celery/app/defaults.py`, `_to_compat`).
OLD_NAMES = {
    name: sorted(old.format(name).upper() for old in option.old or [name]) for name, option in flatten(NAMESPACES)
}
#: Keys that resemble settings, but that projects commonly read themselves.
COMMON = frozenset({
    "celery_broker_url", "celery_broker_read_url", "celery_broker_write_url", "celery_broker_urls", "broker_urls",
    "celery_queue", "celery_task_queue", "task_queue",
})  # fmt: skip
#: A word of this length may have two typing errors. In a shorter one they make another word: `min`, `reports`.
LONG_WORD = 8


def typos(conf: Any) -> Iterator[tuple[str, str]]:
    """Each key that has no effect, with the key that would."""
    prefix = conf.prefix or ""
    keys = {key for key in conf.without_defaults() if isinstance(key, str)}
    # The spellings of each setting that Celery reads, and the setting for each spelling that an app may have meant.
    working = {name: {name, match_case(prefix + name, prefix), *old} for name, old in OLD_NAMES.items()}
    names = {
        spelling.lower(): name
        for name, old in OLD_NAMES.items()
        for spelling in (name, (prefix or "celery_") + name, *old)
    }
    for key in sorted(keys.difference(*working.values())):
        if not (may_be_celerys(key, prefix) and (spelling := nearest(key.lower(), names))):
            continue
        name = names[spelling]
        # An app may compute a setting from a key of its own, such as `CELERY_BROKER_URL2`.
        is_source_of_setting = keys & working[name] and key.lower().startswith(spelling)
        # A name with the wrong prefix or case does no harm if the setting has its value anyway.
        is_in_effect = key.lower() == spelling and conf[key] == getattr(conf, name, None)
        if not (is_source_of_setting or is_in_effect):
            yield key, in_style_of(key, name, prefix)


def in_style_of(key: str, name: str, prefix: str) -> str:
    """The spelling of a setting that works beside the app's other keys: with the namespace, old or new."""
    if prefix and (key.isupper() or key.lower().startswith(prefix.lower())):
        return str(match_case(prefix + name, prefix))
    return str(OLD_NAMES[name][0] if key.isupper() else name)


def may_be_celerys(key: str, prefix: str) -> bool:
    """Whether the key may be meant for Celery. The configuration also has Django's or Flask's upper-case settings."""
    if key.lower() in COMMON:
        return False
    if not key.isupper() or (prefix and key.startswith(prefix.upper())):
        return True
    is_old = key.startswith(("CELERY_", "CELERYD_", "CELERYBEAT_")) or key.startswith("BROKER_") and key.count("_") > 1
    # Names from before Celery 4 may belong to a second app if this one has another namespace.
    return is_old and prefix.upper() in ("", "CELERY_")


def nearest(key: str, spellings: Iterable[str]) -> str | None:
    similar = get_close_matches(key, spellings, cutoff=1 - 2 / LONG_WORD)
    return next((spelling for spelling in similar if is_near_miss(key, spelling)), None)


def is_near_miss(key: str, spelling: str) -> bool:
    """Whether at most one letter is wrong, or two if the words that differ are together as long as `LONG_WORD`."""
    typed, right = key.split("_"), spelling.split("_")
    for end in (0, -1):
        while typed and right and typed[end] == right[end]:
            del typed[end], right[end]
    matching = sum(block.size for block in SequenceMatcher(None, key, spelling).get_matching_blocks())
    return max(len(key), len(spelling)) - matching <= (2 if len("_".join(right)) >= LONG_WORD else 1)
