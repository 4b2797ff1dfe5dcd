"""Celery's client talks to the workers rust@test, python@test and late@test."""

import sys

from proj import app, visit


def ask(command, names):
    """kombu counts batches instead of answers, and the emulator also gives it the answers to other clients."""
    answers = {}
    while not answers.keys() >= names:
        app.control.broadcast(command, reply=True, timeout=2, callback=answers.update)
    return answers


# celeriac's workers have learned the id by mingle.
names = {"late@test", "python@test", "rust@test"}
revoked = ask("revoked", names)
assert revoked == {name: [sys.argv[1]] for name in names}, revoked

succeeded, sent = set(), []
chain = visit.s([]).set(queue="rust.jobs") | visit.s().set(queue="python") | visit.s().set(queue="rust.jobs")


def on_event(event):
    if not sent:
        sent.append(chain.delay())
    if event["type"] == "task-succeeded":
        succeeded.add(event["hostname"])
    receiver.should_stop = len(succeeded) == 2


with app.connection() as connection:
    receiver = app.events.Receiver(connection, handlers={"*": on_event})
    receiver.capture(wakeup=False)
    print(*sent[0].get(timeout=100))
