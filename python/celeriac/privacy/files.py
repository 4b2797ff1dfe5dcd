"""Creates the files that hold task arguments or results before Celery does, so that other users cannot read them.

`crates/broker/src/private_file.rs` does the same. Errors are ignored, because Celery meets and reports them next.
"""

from __future__ import annotations

import os
import sys
from contextlib import suppress
from typing import Any

from ..compat.patch import wrap

#: The umask decides about the group, which a web server and a worker may share.
MODE = 0o660


def create_shelf(path: str) -> None:
    import dbm

    with suppress(Exception):
        if dbm.whichdb(path) is None:
            dbm.open(path, "c", MODE).close()


def create_database(path: str) -> None:
    """SQLite gives its journals the mode of this file."""
    if os.path.exists(path):
        return
    # Closing a descriptor ends all locks of this process on the file, so it is created under another name and linked.
    draft = f"{path}.{os.urandom(8).hex()}"
    with suppress(OSError):
        os.close(os.open(draft, os.O_CREAT | os.O_EXCL, MODE))
        try:
            os.link(draft, path)
        finally:
            os.remove(draft)


def make_engine(original: Any, /, *args: Any, **kwargs: Any) -> Any:
    """Creates an SQLite engine's file, which is in time because the engine connects only at its first use."""
    engine = original(*args, **kwargs)
    url = engine.url
    if url.get_backend_name() == "sqlite" and url.database not in (None, "", ":memory:") and "uri" not in url.query:
        create_database(url.database)
    return engine


def open_schedule(original: Any, scheduler: Any) -> Any:
    if scheduler.persistence is sys.modules["shelve"]:
        create_shelf(scheduler.schedule_filename)
    return original(scheduler)


#: By a module's name: the patch that `compat/imports.py` applies when the module is imported.
CHANGES = {
    "celery.backends.database.session": lambda module: wrap(module.SessionManager, "get_engine", make_engine),
    "celery.beat": lambda module: wrap(module.PersistentScheduler, "_open_schedule", open_schedule),
    "kombu.transport.sqlalchemy": lambda module: wrap(module.Channel, "_engine_from_config", make_engine),
}
