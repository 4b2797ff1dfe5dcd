"""Hides the passwords of URLs in what Celery shows. Its own filter knows only some of its own settings.

`sanitize` in `crates/broker/src/url.rs` does this for what Rust shows.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from ..compat.patch import wrap

MASK = "********"
#: A URL's `://user:password@`, whose password may have any character. `host:123` before a path or query is no login.
#: The password contains no `://`, and ends at the first `@` that no other follows before a slash or a space.
LOGIN = r"(://:|://[^\s:/\[]+:(?!\d+[/?]))(?:(?!://).)*?@(?![^\s/]*@)"
PARAMETER = r"(?i)([?&;](?:[\w.-]*(?:odbc_connect|pass|prox|pwd|secret|token)[\w.-]*|[\w.-]*key)=)[^&\n]*"
SECRET_NAME = "(?i)pass|secret|token"


def hide(text: str) -> str:
    if "://" not in text:
        return text
    return re.sub(LOGIN, rf"\1{MASK}@", re.sub(PARAMETER, rf"\1{MASK}", text))


def hidden(value: Any, name: Any = None) -> Any:
    """A copy without secrets. `name` is the value's key, if any. An object whose repr has a password becomes text."""
    from kombu.utils.encoding import safe_repr

    if isinstance(value, str):
        return MASK if isinstance(name, str) and re.search(SECRET_NAME, name) else hide(value)
    if isinstance(value, Mapping):
        return {hidden(key): hidden(item, key) for key, item in value.items()}
    if type(value) in (list, tuple, set, frozenset):
        return type(value)(hidden(item, name) for item in value)
    text = safe_repr(value)
    return value if hide(text) == text else hide(text)


def hide_in_result(original: Any, /, *args: Any, **kwargs: Any) -> Any:
    return hidden(original(*args, **kwargs))


def hide_in_report(original: Any, app: Any) -> str:
    # The head has the URL of the result store. The settings below it have passed the filter.
    head, gap, settings = original(app).partition("\n\n")
    return f"{hide(head)}{gap}{settings}"


def hide_in_url(original: Any, url: Any, /, *args: Any, **kwargs: Any) -> Any:
    """Older versions of kombu raise for a result backend with several hosts of PostgreSQL."""
    try:
        return original(url, *args, **kwargs)
    except ValueError:
        return hide(url)


def change_settings(module: Any) -> None:
    wrap(module, "filter_hidden_settings", hide_in_result)
    wrap(module, "maybe_sanitize_url", hide_in_url)


CHANGES = {
    "celery.app.base": lambda module: wrap(module.Celery, "bugreport", hide_in_report),
    "celery.app.utils": change_settings,
    "celery.worker.consumer.connection": lambda module: wrap(module.Connection, "info", hide_in_result),
}
