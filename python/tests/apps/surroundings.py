"""Tasks that examine their process."""

import inspect
import os
import pickle
import sys
from contextlib import suppress
from pathlib import Path

from celery import Celery

FOLDER = Path(os.environ.get("RESULTS", "."), "results")
FOLDER.mkdir(exist_ok=True)
IS_WORKER = "celery.bin.celery" in sys.modules

app = Celery("surroundings", broker="memory://", backend=f"file://{FOLDER}")


@app.task
def unknown_frames() -> list[str]:
    return [one.filename for one in inspect.stack() if not (one.code_context and inspect.getmodule(one.frame))]


@app.task
def commands() -> dict[str, bool]:
    for module in list(sys.modules.values()):
        if getattr(module, "__name__", "").startswith("celery.bin."):
            assert module.__file__ and module.__spec__ and not hasattr(module, "no_such_name")
            inspect.getmembers(module)
    with suppress(pickle.PicklingError):
        pickle.whichmodule(..., "no_such_name")
    # Only the group of commands imports it.
    was_loaded = "click_plugins" in sys.modules
    from celery.bin.celery import celery

    return {"is_worker": IS_WORKER, "was_loaded": was_loaded, "works": "amqp" in celery.commands}
