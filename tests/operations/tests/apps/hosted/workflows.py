"""Results, chains and chords for the current app, and a count of the missing. `cargo xtask chaos` uses it too."""

import json

from celery import chain, chord, current_app, shared_task
from celery._state import _set_task_join_will_block

#: The parts of a chord.
PARTS = 3


@shared_task(name="workflows.early", bind=True, acks_late=False, ignore_result=False)
def early(self):
    self.backend.client.sadd("returned", self.request.id)


@shared_task(name="workflows.late", acks_late=True, reject_on_worker_lost=True, ignore_result=False)
def late(before=0):
    if isinstance(before, list) and len(before) < PARTS:
        current_app.backend.client.incr("incomplete")
    return 1 + (sum(before) if isinstance(before, list) else before)


def send(numbers):
    _set_task_join_will_block(True)  # or this client would subscribe to every result
    for number in numbers:
        early.apply_async(task_id=f"early-{number}")
        late.apply_async(task_id=f"late-{number}")
        chain(late.s(), late.s(), late.s().set(task_id=f"chain-{number}")).delay()
        chord([late.s() for _ in range(PARTS)], late.s().set(task_id=f"chord-{number}")).delay()


def print_missing(numbers):
    """The results of early tasks that have returned, of late tasks, and of the ends of chains and of chords."""
    backend = current_app.backend
    returned = {name.decode() for name in backend.client.smembers("returned")}

    def count(kind, value):
        ids = [f"{kind}-{number}" for number in numbers if kind != "early" or f"early-{number}" in returned]
        metas = map(backend.get_task_meta, ids)
        return sum((meta["status"], meta["result"]) != ("SUCCESS", value) for meta in metas)

    # A body that was called with results missing counts too, even if another call had them all.
    chords = count("chord", 4) + int(backend.client.get("incomplete") or 0)
    print(json.dumps([count("early", None), count("late", 1), count("chain", 3), chords]))
