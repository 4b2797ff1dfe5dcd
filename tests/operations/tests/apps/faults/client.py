"""Sends workflows, says when each fault is due, and judges: client.py SEED WORKFLOWS WORKERS python|rust

Its connections pass no proxy, and it sends before the first fault, because a sender repeats what was not confirmed.
"""

from __future__ import annotations

import json
import os
import sys
import time
from collections import Counter
from pathlib import Path
from random import Random
from typing import Any

import psycopg
from proj import app
from workflows import Message, Workflows

#: A trigger's rows commit with their messages.
AUDIT = """
CREATE TABLE public.sent (id bigint, at timestamptz, task_id text, envelope bytea);
CREATE FUNCTION public.note() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO public.sent VALUES (NEW.id, clock_timestamp(), NEW.task_id, NEW.envelope);
    RETURN NULL;
END $$;
CREATE TRIGGER note AFTER INSERT ON celeriac.message
FOR EACH ROW WHEN (NEW.task_id IS NOT NULL AND NEW.queue = 'celery') EXECUTE FUNCTION public.note();
"""
PROGRESS = """
SELECT (SELECT count(*) FROM sent), count(*) FROM celeriac.message WHERE task_id IS NOT NULL AND queue = 'celery'
"""
ROWS = {
    "sent": "SELECT task_id, id, at::text FROM sent WHERE task_id = ANY (%s) ORDER BY id",
    "message": "SELECT task_id, id, owner, is_redelivered, due_at::text FROM celeriac.message WHERE task_id = ANY (%s)",
    "result": "SELECT id, state, stored_at::text, encode(meta, 'escape') FROM celeriac.result WHERE id = ANY (%s)",
    "chord": """SELECT chord::text FROM celeriac.chord WHERE id IN (
        SELECT convert_from(envelope, 'UTF8')::json #>> '{headers, group}' FROM sent WHERE task_id = ANY (%s))""",
}
#: After so many seconds without a step, what is left counts as stuck.
PATIENCE = 90
SHOWN_WORKFLOWS = 3


class Database:
    """It connects again after a crash."""

    connection: Any = None

    def ask(self, query: str, *parameters: Any) -> list[Any]:
        deadline = time.monotonic() + PATIENCE
        while True:
            try:
                self.connection = self.connection or psycopg.connect(os.environ["BROKER"], autocommit=True)
                cursor = self.connection.execute(query, parameters or None)
                return list(cursor) if cursor.description else []
            except psycopg.OperationalError:
                if time.monotonic() > deadline:
                    raise
                self.connection = None
                time.sleep(0.1)


def draw_faults(dice: Random, workers: int) -> list[tuple[int, str, int]]:
    """Each has the percentage of the work after which it is due, and a worker.

    A freeze lasts for about ten seconds after the last crash, so both come early.
    """
    kinds = [
        ("freeze", dice.randint(1, 2), 40),
        ("crash", dice.randint(1, 2), 50),
        ("kill", dice.randint(2, 3), 90),
        ("cut", 2, 95),
        ("cut-request", 4, 95),
        ("lose-answer", 4, 95),
    ]
    return sorted(
        (dice.randint(2, latest), kind, dice.randrange(workers)) for kind, times, latest in kinds for _ in range(times)
    )


def watch(database: Database, total: int) -> None:
    """Prints each percentage, and returns when no task is left after the last fault."""
    percent, done, moved_at = 0, 0, time.monotonic()
    while percent < 100 or time.monotonic() - moved_at < PATIENCE:
        is_calm = Path("calm").exists()
        [(sent, left)] = database.ask(PROGRESS)
        if sent - left != done:
            done, moved_at = sent - left, time.monotonic()
        is_over = not left or time.monotonic() - moved_at > PATIENCE
        while percent < (100 if is_over else min(99, 100 * done // total)):
            percent += 1
            print(f"at {percent}%")
        if is_calm and not left:
            return
        time.sleep(0.05)


def judge(database: Database, workflows: Workflows) -> list[tuple[str, str]]:
    """The id of each task that is wrong, with the reason."""
    headers = [json.loads(envelope)["headers"] for (envelope,) in database.ask("SELECT envelope FROM sent")]
    sent = Counter(Message(one["id"], one["task"], one.get("retries") or 0) for one in headers)
    wanted = Counter(workflows.messages)
    wrong = [
        (one.id, f"{one.task} with {one.retries} retries was sent {sent[one]} times instead of {wanted[one]}")
        for one in wanted | sent
        if sent[one] != wanted[one]
    ]
    metas = dict(database.ask("SELECT id, meta FROM celeriac.result WHERE state IS NOT NULL"))
    for task_id, outcome in workflows.outcomes.items():
        meta = json.loads(metas.get(task_id, '{"status": "PENDING"}'))
        stored = (meta["status"], meta["result"] if meta["status"] == "SUCCESS" else None)
        if stored != outcome:
            wrong.append((task_id, f"its outcome is {stored} instead of {outcome}"))
    left = database.ask("SELECT task_id FROM celeriac.message WHERE task_id IS NOT NULL AND queue = 'celery'")
    return [(task_id, "its message is left") for (task_id,) in left] + wrong


def report(database: Database, workflows: Workflows, wrong: list[tuple[str, str]]) -> None:
    relatives = dict.fromkeys(tuple(workflows.relatives.get(task_id, [task_id])) for task_id, _ in wrong)
    print(f"{len(wrong)} things are wrong in {len(relatives)} workflows")
    for ids in list(relatives)[:SHOWN_WORKFLOWS]:
        print("\nworkflow", *ids)
        print(*(f"  {task_id}: {reason}" for task_id, reason in wrong if task_id in ids), sep="\n")
        for table, query in ROWS.items():
            for row in database.ask(query, list(ids)):
                print(f"    {table}:", *row)


def main(seed: int, count: int, workers: int, language: str) -> bool:
    dice, database = Random(seed), Database()
    for fault in draw_faults(dice, workers):
        print("fault", *fault)
    # That installs the schema.
    app.control.purge()
    database.ask(AUDIT)
    workflows = Workflows(dice, language == "rust")
    for _ in range(count):
        workflows.draw().apply_async()
    print("all are sent")
    watch(database, len(workflows.messages))
    if wrong := judge(database, workflows):
        report(database, workflows, wrong)
    return not wrong


if __name__ == "__main__":
    seed, count, workers = map(int, sys.argv[1:4])
    sys.exit(not main(seed, count, workers, sys.argv[4]))
