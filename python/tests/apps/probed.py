"""An app with the usual liveness probe: a bootstep that touches a file."""

import os
from pathlib import Path
from typing import Any

from celery import Celery, bootsteps
from click import Option

FOLDER = Path(os.environ.get("RESULTS", "."))

app = Celery("probed", broker="memory://")
app.user_options["worker"].add(Option(["--sign"], default="alive"))


class Probe(bootsteps.StartStopStep):
    """Runs on the worker's timer."""

    requires = {"celery.worker.components:Timer"}

    def __init__(self, parent: Any, sign: str = "", **options: Any) -> None:
        super().__init__(parent, **options)
        self.sign = FOLDER / sign

    def start(self, parent: Any) -> None:
        parent.timer.call_repeatedly(0.01, self.sign.touch)

    def stop(self, parent: Any) -> None:
        self.sign.unlink()


app.steps["worker"].add(Probe)
