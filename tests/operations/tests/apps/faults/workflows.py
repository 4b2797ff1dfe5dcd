"""Draws workflows, and notes the messages and the outcomes that they must have."""

from __future__ import annotations

from random import Random
from typing import Any, NamedTuple
from uuid import UUID

from celery import chain, chord
from proj import app


class Message(NamedTuple):
    id: str
    task: str
    retries: int


class Flow(NamedTuple):
    signature: Any
    #: What its last task returns.
    value: int


class Workflows:
    """Each task has its id beforehand, so that any other message is one too many."""

    def __init__(self, dice: Random, is_for_rust: bool) -> None:
        self.dice, self.is_for_rust = dice, is_for_rust
        self.messages: list[Message] = []
        #: The state of each task that ends, and its result if that is a success.
        self.outcomes: dict[str, tuple[str, Any]] = {}
        #: The ids of each task's workflow.
        self.relatives: dict[str, list[str]] = {}

    def draw(self) -> Any:
        self.ids: list[str] = []
        shapes = [self.chain, self.chord, self.nested, self.linked, self.failing_chain, self.failing_chord]
        return self.dice.choice(shapes)().signature

    def new_id(self) -> str:
        # A worker trusts only random UUIDs to be unique, and takes other paths for the rest.
        task_id = str(UUID(int=self.dice.getrandbits(128), version=4))
        self.ids.append(f"own-{task_id}" if self.dice.random() < 0.1 else task_id)
        self.relatives[self.ids[-1]] = self.ids
        return self.ids[-1]

    def call(self, name: str, *args: Any, value: Any, state: str = "SUCCESS", retries: int = 0) -> Flow:
        task_id = self.new_id()
        self.messages += [Message(task_id, f"tasks.{name}", number) for number in range(retries + 1)]
        self.outcomes[task_id] = (state, value)
        return Flow(app.signature(f"tasks.{name}", args, task_id=task_id), value)

    def never(self) -> Any:
        """A step behind a failure."""
        return app.signature("tasks.echo", task_id=self.new_id())

    def first(self) -> Flow:
        """One task that needs no argument."""
        kind, number = self.dice.random(), self.dice.randint(1, 2)
        if kind < 0.15:
            return self.call("flaky", number, value=number, retries=number)
        if kind < 0.3 and not self.is_for_rust:
            return self.replaced()
        return self.add(self.dice.randrange(1000), is_first=True)

    def add(self, value: int, is_first: bool = False) -> Flow:
        name = "hooked_add" if self.dice.random() < 0.2 and not self.is_for_rust else "add"
        term = self.dice.randrange(1000)
        return self.call(name, *([value, term] if is_first else [term]), value=value + term)

    def replaced(self) -> Flow:
        """The last task of a replacement inherits the id."""
        kind, one = self.dice.choice(["task", "chain", "chord"]), self.add(0, is_first=True)
        if kind == "task":
            replacement = last = one.signature
        elif kind == "chain":
            replacement = chain(one.signature, self.add(one.value).signature)
            last = replacement.tasks[-1]
        else:
            replacement = self.join([one, self.add(1, is_first=True)]).signature
            last = replacement.body
        task_id = last.options.pop("task_id")
        self.messages.append(Message(task_id, "tasks.replace", 0))
        return Flow(app.signature("tasks.replace", [replacement], task_id=task_id), self.outcomes[task_id][1])

    def chain(self) -> Flow:
        steps = [self.first()]
        for _ in range(self.dice.randint(1, 2)):
            steps.append(self.add(steps[-1].value))
        return Flow(chain(*(step.signature for step in steps)), steps[-1].value)

    def join(self, parts: list[Flow]) -> Flow:
        body = self.call("xsum", value=sum(part.value for part in parts))
        return Flow(chord([part.signature for part in parts], body.signature), body.value)

    def chord(self) -> Flow:
        return self.join([self.first() for _ in range(self.dice.randint(2, 3))])

    def nested(self) -> Flow:
        if self.dice.random() < 0.5:
            return self.join([self.dice.choice([self.chain, self.chord])(), self.first()])
        # Here a worker opens the chord.
        first = self.first()
        middle = self.join([self.add(first.value), self.add(first.value)])
        last = self.add(middle.value)
        return Flow(chain(first.signature, middle.signature, last.signature), last.value)

    def linked(self) -> Flow:
        """Its first task takes long enough for faults to meet it."""
        seconds = self.dice.randint(1, 100) / 1000
        first = self.call("sleep", seconds, value=seconds)
        for _ in range(self.dice.randint(1, 2)):
            first.signature.link(self.call("echo", value=seconds).signature)
        return first

    def failure(self) -> Any:
        return self.call("fail", "it broke", value=None, state="FAILURE").signature.set(immutable=True)

    def errback(self) -> Any:
        """It has one parameter, so it is sent, and not called in place."""
        return self.call("echo", "noticed", value="noticed").signature.set(immutable=True)

    def failing_chain(self) -> Flow:
        return Flow(chain(self.first().signature, self.failure().on_error(self.errback()), self.never()), 0)

    def failing_chord(self) -> Flow:
        body = self.never().on_error(self.errback())
        self.outcomes[body.id] = ("FAILURE", None)
        return Flow(chord(self.dice.sample([self.first().signature, self.failure()], 2), body), 0)
