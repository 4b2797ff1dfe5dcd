"""One wait for the states of some tasks: which of them to read next, and when."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Iterable
from itertools import islice
from time import monotonic

#: A pause is a fifth of the time without news, within these seconds.
SHORTEST, LONGEST = 0.001, 0.25
#: The shortest pause of a wait that gets notifications. The server may leave some out.
SHORTEST_IF_NOTIFIED = 0.02
#: The least pause for each task that a look reads, which keeps a large group from occupying the server.
PAUSE_PER_TASK = 100e-6
#: The least pause for each wait of the process, even beyond `LONGEST`. It bounds their load together.
PAUSE_PER_WAIT = 100e-6
#: A look reads so many of the first tasks that are left, which tend to end first, and as many of all in turn.
WINDOW = 500
#: For more tasks, notifications would cost the workers more than they save.
MOST_NOTIFIED = 32

#: Gets the key of a task with its encoded dict, or `None` with the error of a look. It must not block.
Receiver = Callable[["str | None", "bytes | Exception"], None]


class Waiter:
    """Its methods are called with the server's lock."""

    def __init__(self, keys: Iterable[str], receive: Receiver, only_final: bool = True) -> None:
        self.receive, self.only_final = receive, only_final
        #: The tasks that have not ended, each with the time of the last progress that was received.
        self.left: OrderedDict[str, int | None] = OrderedDict.fromkeys(keys)
        self.turns = self.left.copy()
        self.news_at = self.looked_at = self.due = monotonic()
        self.pause = 0.0
        #: The connection to which the server notifies these tasks, and when that has to be renewed.
        self.notified: tuple[object, float] = (None, 0.0)

    @property
    def is_small(self) -> bool:
        return len(self.left) <= MOST_NOTIFIED

    @property
    def looks_for_all(self) -> int:
        """The number of looks that read every task that is left."""
        return -(-len(self.left) // WINDOW)

    def next_keys(self) -> list[str]:
        if len(self.left) <= 2 * WINDOW:
            return list(self.left)
        others = list(islice(self.turns, WINDOW))
        for key in others:
            self.turns.move_to_end(key)
        return [*islice(self.left, WINDOW), *others]

    def take_progress(self, key: str, time: int, meta: bytes) -> None:
        if time > (self.left[key] or 0):  # a look can have a key twice
            self.left[key], self.news_at = time, monotonic()
            self.receive(key, meta)

    def take(self, keys: list[str], ended: dict[str, bytes], is_notified: bool, waits: int) -> None:
        """Receives the ends that a look at `keys` has found, and plans the next. `waits` counts the process's."""
        news = [key for key in dict.fromkeys(keys) if key in ended]
        now = self.looked_at = monotonic()
        self.news_at = now if news else self.news_at
        shortest = SHORTEST_IF_NOTIFIED if is_notified else SHORTEST
        in_vain = len(keys) - 4 * len(news)  # a look that finds much is followed by the next at once
        self.pause = min(max((now - self.news_at) / 5, shortest, in_vain * PAUSE_PER_TASK), LONGEST)
        self.pause = max(self.pause, waits * PAUSE_PER_WAIT)
        self.due = now + self.pause
        for key in news:
            self.receive(key, ended[key])
            del self.left[key], self.turns[key]
