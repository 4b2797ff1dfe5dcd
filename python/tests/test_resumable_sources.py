"""Sources that can be both iterated and called."""

import asyncio
from functools import partial

from celeriac import CheckpointError, each
from celeriac.testing import run_interrupted

from tests.test_resumable_loops import Case


class Query:
    """As in MongoEngine, a call narrows it by a condition."""

    def __iter__(self):
        return iter(range(1, 6))

    def __call__(self, condition=None):
        if condition is not None:
            raise ValueError(f"{condition} is no condition")
        return Query()

    filter = __call__


class Rewinding:
    """A call moves it behind a key."""

    after = 0

    def __iter__(self):
        return iter(range(self.after + 1, 6)[:2])

    def __call__(self, after):
        self.after = after or 0
        return self


class Inbox:
    """A call confirms the items up to its key, which are gone then."""

    def __init__(self):
        self.items = [1, 2, 3, 4, 5]

    def __iter__(self):
        return iter(self.items)

    def __call__(self, after):
        self.items = [item for item in self.items if item > (after or 0)]
        return self.items[:2]


class Sources(Case):
    def loops(self, create):
        """A task with `for`, one with batches, and one with `async for`."""

        def plain():
            for item in each("items", create()):
                self.note(item)

        def batches():
            for items in each("items", create(), batch=2):
                self.notes.extend(items)

        async def consume():
            async for item in each("items", create()):
                self.note(item)

        return [self.task(function) for function in (plain, batches, lambda: asyncio.run(consume()))]

    def test_a_query_of_another_library_is_refused_before_its_first_item(self):
        for task in (*self.loops(Query), *self.loops(lambda: Query().filter)):
            for run in (task, partial(run_interrupted, task)):
                self.assertRaisesRegex(CheckpointError, "cannot continue after a key.*1 is no condition", run)
        self.assertEqual(self.notes, [])

    def test_an_object_that_continues_after_a_key_gives_each_item_once(self):
        for task in (*self.loops(Rewinding), *self.loops(Inbox)):
            for run in (task, partial(run_interrupted, task)):
                self.notes.clear()
                run()
                self.assertEqual(self.notes, [1, 2, 3, 4, 5])
