"""Tasks that send tasks. No garbage collection closes their connections."""

import gc
import os
import time
from typing import Any

from celery import Celery, chord

app = Celery("proj")
gc.disable()


@app.task(name="note")
def note(name: str) -> None:
    with open(f"{name}.notes", "a") as notes:
        notes.write(".\n")


@app.task(name="echo")
def echo(value: str) -> str:
    return value


@app.task(bind=True, name="sends")
def sends(self: Any) -> None:
    self.update_state(state="PROGRESS")
    echo.apply_async(["unread"], queue="elsewhere")
    note("sends")
    while not os.path.exists("go"):
        time.sleep(0.1)


@app.task(name="waits")
def waits() -> None:
    echo.delay("unread")
    time.sleep(0.01)
    for value in ("first", "second"):
        assert echo.delay(value).get(60) == value
    note("waits")


@app.task(name="leaves_a_callback")
def leaves_a_callback() -> None:
    echo.apply_async(["leaves_a_callback"], countdown=0.5).then(lambda result: note(result.result))


@app.task(name="sends_a_chord")
def sends_a_chord() -> None:
    chord([echo.s("first"), echo.s("second")])(note.si("sends_a_chord"))


def send(name: str, count: int) -> None:
    for _ in range(count):
        app.tasks[name].delay()
