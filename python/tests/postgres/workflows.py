"""The tasks of `test_results_workers.py`."""

from celeriac import step
from tasks import app, block, note


@app.task(name="same")
def same(value, **_):
    return value


@app.task(name="fail")
def fail(*_):
    raise KeyError("missing")


@app.task(name="progress", bind=True)
def progress(self):
    self.update_state(state="PROGRESS", meta={"done": 1})
    return block.run("progress")


@app.task(name="extend", bind=True)
def extend(self):
    self.add_to_chord(same.s(2))
    return 1


@app.task(name="count", bind=True, resumable=True)
def count(self):
    step("first", note.run, "first")
    if not self.request.retries:
        raise self.retry(countdown=0)
    return "second"
