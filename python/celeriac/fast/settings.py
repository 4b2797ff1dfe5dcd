"""A fast path that reads a setting without exceptions. Celery raises one for each spelling that each source lacks.

Only the spellings are cached, because the app may change a value at any time.
"""

from __future__ import annotations

from functools import cache, lru_cache
from typing import Any

from celery.app import utils
from celery.app.utils import Settings
from celery.utils.collections import ChainMap, ConfigurationView, DictAttribute

from ..compat.patch import hide_frames, replace_directly, require_stock
from .path import FastPath

MISSING = object()


@cache
def install() -> None:
    require_stock(Settings, "__getitem__")  # raises if the app has replaced it
    converters = (utils._old_key_to_new, utils._new_key_to_old)
    path = FastPath(lambda: None)  # no callback; `runs` turns false if the app replaces what the path `bypasses`
    path.bypasses(Settings, "_to_keys", "_key", "__missing__")
    path.bypasses(ChainMap, "__getitem__")
    path.bypasses(DictAttribute, "__getitem__")

    @lru_cache(maxsize=1024)
    def search(key: str, prefix: str | None, sources: int) -> tuple[list[tuple[int, str]], tuple[Any, ...]]:
        """Lists each (source, name) that Celery tries for a key, and its error, by running it on empty sources."""
        asked: list[tuple[int, str]] = []
        first, *others = (EmptySource(index, asked) for index in range(sources))
        try:
            original(ConfigurationView(first, others, converters, prefix), key)
        except KeyError as error:
            arguments = error.args
        return list(dict.fromkeys(asked)), arguments

    def __getitem__(self: Any, key: Any) -> Any:
        try:
            is_usual = type(self) is Settings and type(key) is str and self.key_t is None and self._keys == converters
            if not (is_usual and path.runs()):
                return original(self, key)
            sources = self.maps
            places, arguments = search(key, self.prefix, len(sources))
            for index, name in places:
                if type(source := sources[index]) is dict:
                    if name in source:
                        return source[name]
                elif (value := read(source, name)) is not MISSING:
                    return value
            raise KeyError(*arguments)
        except Exception as error:
            hide_frames(error)  # so that the traceback is Celery's
            raise

    def find_value_for_key(self: Any, name: str, namespace: str = "celery") -> Any:
        """Celery searches for this setting whenever it stores a state."""
        return self["result_extended"] if (name, namespace) == ("extended", "result") else find(self, name, namespace)

    original, find = replace_directly(Settings, __getitem__), replace_directly(Settings, find_value_for_key)


def read(source: Any, name: str) -> Any:
    try:
        return getattr(source.obj, name, MISSING) if type(source) is DictAttribute else source[name]
    except KeyError:
        return MISSING


class EmptySource:
    def __init__(self, index: int, asked: list[tuple[int, str]]) -> None:
        self.index, self.asked = index, asked

    def __getitem__(self, name: str) -> Any:
        self.asked.append((self.index, name))
        raise KeyError(name)
