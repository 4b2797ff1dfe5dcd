"""What a situation is made of. All of it is data; `parity/play.py` plays it on a worker."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Union

from parity.bodies import Body
from parity.launch import Launch

if TYPE_CHECKING:
    from parity.site import Site

#: Something that happens to a worker.
Step = Callable[["Site"], None]
#: The options of `apply_async`, or a function that computes them when the task is sent.
Options = Union[Mapping[str, Any], Callable[[], Mapping[str, Any]]]
#: With this setting, celeriac holds as many tasks as Celery does.
HOLDING = {"worker_prefetch_multiplier": 4}


@dataclass(frozen=True)
class Message:
    """A message that no Celery client would send."""

    body: bytes = b'[[], {}, {"callbacks": null, "errbacks": null, "chain": null, "chord": null}]'
    #: Changes to the headers of a correct message; `None` removes one.
    headers: Mapping[str, Any] = field(default_factory=dict)
    content_type: str = "application/json"
    content_encoding: str = "utf-8"
    #: Without them it is protocol 1, or no task at all.
    has_headers: bool = True


@dataclass(frozen=True)
class Worker(Launch):
    """How a worker is started, and what happens to it. Situations with the same worker share it."""

    #: What happens before it starts.
    before: Sequence[Step] = ()
    #: What happens once every situation has reached its `reach`.
    steps: Sequence[Step] = ()
    #: Whether events are compared. Celery's pool threads loses some.
    has_all_events: bool = True
    #: What the app does when the worker imports it.
    at_import: Callable[[Any], None] | None = None


@dataclass(frozen=True)
class Situation:
    """One question of an operator, and how to find the answer."""

    title: str
    #: The setting or option that it is about.
    setting: str
    worker: Worker
    body: Body
    #: Options of the task.
    task: Mapping[str, Any] = field(default_factory=dict)
    #: One call for each; they are sent in this order.
    calls: Sequence[Options] = ({},)
    #: Sent instead of the calls.
    message: Message | None = None
    #: When it is sent: "before" the worker starts, when it is "ready", or "after" its steps.
    when: str = "ready"
    #: What its end is: see `Site.reached`.
    end: str = "ended"
    #: How far it is to be when the worker's steps begin, if that is not its end.
    reach: str = ""
    #: Seconds until what has not ended is not expected to.
    patience: float = 30
    #: What else is observed: see `parity/measures.py`.
    shows: Sequence[str] = ()
    #: How many of the tasks go which way is up to chance.
    is_mixed: bool = False
    #: Why celeriac differs on purpose.
    intended: str = ""
    #: What an operator might not expect of both.
    note: str = ""
    area: str = ""

    @property
    def name(self) -> str:
        """The name of its task."""
        return self.area + "." + re.sub(r"\W+", "_", self.title.lower()).strip("_")
