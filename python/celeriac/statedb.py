"""What Celery keeps of a worker between two starts: it is taken over from a worker of Celery's, and left for one.

The messenger's own file is another one, which outlives a sudden end.
"""

import dbm
import os
from types import SimpleNamespace

from celery.utils.collections import LimitedSet
from celery.utils.nodenames import node_format
from celery.worker import state

from .privacy.files import create_shelf

#: By which an SQLite file of the messenger's is known, and where that stands.
OURS, PLACE = b"celr", 68


def revoked(worker):
    """The ids that are revoked there."""
    path = worker.statedb and node_format(worker.statedb, worker.hostname)
    if not path:
        return list(state.revoked)
    if is_ours(path):
        make_room(path)
    if dbm.whichdb(path) is not None:
        state.Persistent(state, path).close()
    return list(state.revoked)


def is_ours(path):
    """Whether an older celeriac kept its own state under this very name."""
    try:
        with open(path, "rb") as file:
            head = file.read(PLACE + len(OURS))
    except OSError:
        return False
    return head.startswith(b"SQLite format 3\0") and head[PLACE:] == OURS


def make_room(path):
    """Gives such a file the name that the messenger now looks for."""
    new = f"{path}.celeriac"
    if os.path.exists(new):
        raise SystemExit(f"Both {path} and {new} are celeriac state files; remove the one that you do not need")
    for part in ("-wal", "-shm", ""):  # what belongs to it first, so that it is whole when it has its name
        try:
            os.replace(path + part, new + part)
        except FileNotFoundError:
            pass


def keep(path, ids):
    """Leaves these there, and no others."""
    kept = LimitedSet(maxlen=state.revoked.maxlen, expires=state.revoked.expires)
    kept.update(ids)
    create_shelf(path)
    Replacing(SimpleNamespace(revoked=kept), path).save()


class Replacing(state.Persistent):
    """Does not read the file, so `revoked` is all that it needs of the worker's state."""

    def merge(self):
        pass
