"""A task that walks its stack, as code for audits and logs does."""

import inspect
import os

from celery import Celery

app = Celery("proj")


@app.task(name="unknown_frames")
def unknown_frames() -> list[str]:
    inspect.stack()
    os.chdir("/")  # `inspect` has cached names that depend on the folder
    return [
        f"{one.filename} {one.function}"
        for one in inspect.stack()
        if not one.code_context or getattr(inspect.getmodule(one.frame), "__dict__", None) is not one.frame.f_globals
    ]
