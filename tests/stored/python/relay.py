"""Runs a resumable task from a record, and fails it after two items.

`crates/celeriac/tests/stored/checkpoints.rs` has the same task in Rust.
"""

import sys
from contextlib import suppress
from decimal import Decimal
from tempfile import TemporaryDirectory

from celeriac import each, step
from celery import Celery
from kombu.utils.json import dumps, loads

FORM, RECORD = sys.argv[1], loads(sys.argv[2])
folder = TemporaryDirectory()
app = Celery(broker="memory://", backend=f"file://{folder.name}")
work = []


def note(text):
    if len(work) == 2:
        raise InterruptedError
    work.append(text)
    return Decimal("1.10")


def numbers(after):
    return range((after or 0) + 1, 100)


@app.task(name="relay", resumable=True)
def relay():
    assert step("open", note, "open") == Decimal("1.10")
    if FORM == "flat":
        for number in each("outer", numbers):
            note(str(number))
    pages = each("outer", lambda token: token or 1, token=lambda page: page + 1, state=0)
    for page in pages:
        for number in each("inner", lambda after: range((after or 0) + 1, 5)):
            pages.state += 1
            note(f"{page}.{number}={pages.state}")


app.backend.store_result("id.checkpoint", RECORD, "CHECKPOINT")
relay.push_request(id="id", args=(), kwargs={}, argsrepr="()", kwargsrepr="{}", called_directly=False, retries=1)
with suppress(InterruptedError):
    relay()
print(" ".join(work))
print(dumps(app.backend.get_result("id.checkpoint")))
