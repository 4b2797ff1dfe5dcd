"""The app's settings."""

from __future__ import annotations

from typing import Any

from celery.app.defaults import SETTING_KEYS
from celery.app.utils import HIDDEN_SETTINGS

#: The settings that only celeriac has.
OWN = ("celeriac_gossip_watchers", "celeriac_gossip_beat", "celeriac_max_deliveries", "celeriac_control_url")


def setting_facts(app: Any) -> dict[str, Any]:
    """Every setting by its new name, and the names of those that are set and of those that are secret."""
    # Attributes, since some are properties that look at the environment, too.
    conf = {name: getattr(app.conf, name, None) for name in (*SETTING_KEYS, *OWN)}
    changed = app.conf.without_defaults()
    return {
        "conf": conf,
        "changed": sorted(name for name in conf if name in changed),
        "secret": sorted(name for name in SETTING_KEYS if HIDDEN_SETTINGS.search(name)),
    }
