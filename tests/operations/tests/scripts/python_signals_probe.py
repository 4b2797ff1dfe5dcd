from pathlib import Path

from celery import bootsteps


class Probe(bootsteps.StartStopStep):
    requires = {"celery.worker.components:Timer"}

    def start(self, parent):
        parent.timer.call_repeatedly(0.01, Path("alive").touch)

    def stop(self, parent):
        parent.timer.stop()
        Path("alive").unlink()


app.steps["worker"].add(Probe)
