"""Pages, states and nested loops, and what a task is warned of."""

import asyncio
import json
import unittest
from collections import Counter
from contextlib import suppress
from functools import partial
from random import Random
from unittest import mock
from uuid import uuid4

from celeriac import CheckpointError, each, idempotency_key, is_handover, step
from celeriac.resumable import saver, stored_run, testing
from celeriac.testing import run_interrupted
from celery import Celery


def numbers(last):
    return lambda after: range((after or 0) + 1, last + 1)


class Case(unittest.TestCase):
    def setUp(self):
        self.app = Celery(broker="memory://", backend="cache+memory://", set_as_current=False)
        self.notes, self.warnings = [], []
        self.note = self.notes.append
        self.patch(stored_run.StoredRun, "report", self.warnings.append)

    def patch(self, *arguments):
        patch = mock.patch.object(*arguments)
        patch.start()
        self.addCleanup(patch.stop)

    def task(self, function, **options):
        function.__name__ = "export"
        return self.app.task(function, name=str(uuid4()), resumable=True, shared=False, lazy=False, **options)

    def assert_warned(self, *texts):
        self.assertEqual(len(set(self.warnings)), len(texts), self.warnings)
        for text in texts:
            self.assertIn(text, "\n".join(self.warnings))


class Forms(Case):
    def test_pages_end_with_their_token_although_one_is_empty(self):
        def fetch(end, token):
            self.note(token)
            return {None: ([1, 2], "x"), "x": ([], "k"), "k": ([3], end)}[token]

        @self.task
        def export(end, as_key):
            if as_key:
                pages = each("pages", lambda token: [fetch(end, token)], key=lambda page: page[1], state=[])
            else:
                pages = each("pages", partial(fetch, end), token=lambda page: page[1], state=[])
            for items, _ in pages:
                pages.state += items
            return pages.state

        for arguments in (None, False), ("", False), (None, True):
            for call in export, partial(run_interrupted, export):
                self.notes.clear()
                self.assertEqual((call(*arguments), self.notes), ([1, 2, 3], [None, "x", "k"]))
        self.assert_warned()

    def test_a_list_a_tuple_and_a_range_give_each_item_once(self):
        @self.task
        def export():
            for source in ["a", None, "a"], ({"id": 1},), range(5, 9, 2), []:
                for item in each(repr(source), source):
                    self.note(item)
            for batch in each("batches", [object(), object(), object()], key=bool, batch=2):
                self.note(len(batch))

        for call in export, partial(run_interrupted, export):
            self.notes.clear()
            call()
            self.assertEqual(self.notes, ["a", None, "a", {"id": 1}, 5, 7, 2, 1])
        self.assert_warned()

    def test_a_list_that_has_changed_is_refused(self):
        @self.task
        def export(first, later):
            for item in each("items", later if self.notes else first):
                self.note(item)

        for lists in ([1, 2], [2]), ([1, 2], [2, 1]), (range(2), range(3)):
            self.notes.clear()
            self.assertRaisesRegex(CheckpointError, "make the list in a step", run_interrupted, export, *lists)
            self.assertEqual(len(self.notes), 1)
        self.notes.append(0)
        self.assertRaisesRegex(CheckpointError, "during its loop", export, [], self.notes)
        self.assertRaisesRegex(CheckpointError, "pass key=", export, [], [object()])

    def test_finished_items_take_no_room_and_no_write(self):
        sizes = []
        self.patch(testing.Interrupter, "write", lambda _, __, record, *___: sizes.append(len(json.dumps(record))))
        self.patch(testing.Interrupter, "ask", lambda *_: None)
        self.patch(saver, "INTERVAL", float("inf"))

        @self.task
        def export():
            for shop in each("shops", numbers(1200)):
                for order in each(f"orders:{shop}", numbers(2)):
                    self.note((shop, order))

        run_interrupted(export)
        self.assertEqual((len(self.notes), len(set(self.notes))), (2400, 2400))
        self.assertLess(max(sizes), 1000)
        self.assertLess(len(sizes), 5)

    def test_a_begun_item_keeps_its_cursor_when_another_comes_before_it(self):
        @self.task
        def export(changed, has_state):
            ids = changed if (20, 1) in self.notes else [10, 20, 30]
            shops = each("shops", lambda after: [one for one in ids if one > (after or 0)], **has_state)
            for shop in shops:
                for order in each("orders", numbers(2)):
                    self.note((shop, order))
                    if has_state:
                        shops.state += 1
            return has_state and shops.state

        for changed, expected in ([10, 15, 20, 30], {15: 2, 20: 2}), ([10, 30], {20: 1}):
            self.notes.clear()
            self.warnings.clear()
            run_interrupted(export, changed, {})
            self.assertEqual(Counter(shop for shop, _ in self.notes), {10: 2, 30: 2, **expected})
            self.assert_warned("with the begun item 20")
        self.notes.clear()
        self.assertEqual(run_interrupted(export, [10, 15, 20, 30], {"state": 0}), 8)

    def test_coroutines_nest_loops_but_do_not_run_them_side_by_side(self):
        async def orders(name):
            loop = each(name, numbers(3), batch=2, state=0)
            async for batch in loop:
                loop.state += sum(await asyncio.gather(*(step(str(one), asyncio.sleep, 0, one) for one in batch)))
            return loop.state

        @self.task
        async def export(names):
            shops = each("shops", lambda token: asyncio.sleep(0, not token), token=lambda more: more or None, state=[])
            async for _ in shops:
                shops.state += await asyncio.gather(*map(orders, names))
            return shops.state

        self.assertEqual(run_interrupted(export, "a"), [6, 6])
        self.assertRaisesRegex(CheckpointError, "beside the loop 'a'", run_interrupted, export, "ab")

    def test_a_state_that_a_later_run_would_not_see_is_refused_in_the_first(self):
        @self.task
        def export(state, change):
            loop = each("items", numbers(2), state=state)
            for _ in loop:
                change(loop.state)

        for text, state, change in (
            ("json would change", {}, lambda state: state.update({1: 2})),
            ("json would change", Counter(), len),
            ("cannot be stored", [], lambda state: state.append(lambda: 0)),
            ("changes a loop's state", [], lambda state: step("add", state.append, 1)),
        ):
            self.assertRaisesRegex(CheckpointError, text, export, state, change)

    def test_generated_tasks_do_the_same_with_handovers_and_failures(self):
        def draw_block(depth):
            kinds = ["add", "step"] + ["loop"] * 2 * (depth < 3)
            return [draw_part(kind, depth) for kind in draw.choices(kinds, k=draw.randint(0 if depth else 2, 3))]

        def draw_part(kind, depth):
            inner = kind == "loop" and draw_block(depth + 1)
            return kind, draw.randrange(4), draw.choice([None, 2]), draw.random() < 0.6, inner

        def may_fail():
            if failures and draw.random() < 0.1:
                raise failures.pop()

        def play(block, path, totals):
            for index, (kind, size, batch, has_state, inner) in enumerate(block):
                name, gain = str(index), size
                if kind == "step":
                    gain = step(name, lambda *place: may_fail() or self.note(place) or 7, *path, name)
                if kind == "loop":
                    loop = each(name, numbers(size), batch=batch, **({"state": {"sum": 0}} if has_state else {}))
                    for item in loop:
                        play(inner, (*path, name, item), totals + [loop.state] if has_state else totals)
                        may_fail()
                        self.note((*path, name, item))
                    gain = loop.state["sum"] if has_state else 1
                for total in totals:
                    total["sum"] = (total["sum"] * 31 + gain) % 10_007
                if not path:
                    gains.append(gain)

        @partial(self.task, autoretry_for=[OSError], max_retries=None)
        def export(block):
            gains.clear()
            play(block, (), [])
            return list(gains)

        self.patch(testing.Interrupter, "ask", lambda *_: draw.choice(["handover", None, None]))
        for seed in range(150):
            draw, failures, gains = Random(seed), [], []
            block = draw_block(0)
            self.notes.clear()
            straight = export(block), list(self.notes)
            self.notes.clear()
            failures += [OSError] * 3
            self.assertEqual((run_interrupted(export, block), self.notes), straight, seed)
            self.assertEqual(self.warnings, [], seed)


class Mistakes(Case):
    def loop(self, **options):
        for item in each("items", numbers(3), **options):
            self.note(item)

    def test_a_guard_that_returns_before_the_loop_is_reported(self):
        run_interrupted(self.task(lambda: self.notes or self.loop()))
        self.assert_warned("has not reached 'items'")

    def test_a_guard_between_a_step_and_a_loop_that_has_no_cursor_yet_is_reported(self):
        run_interrupted(self.task(lambda: step("open", int) or self.notes or self.note("running") or self.loop()))
        self.assert_warned("has not reached 'items'")

    def test_a_guard_inside_an_item_is_reported(self):
        @self.task
        def export():
            for _ in each("shops", numbers(2)):
                if not self.notes:
                    self.loop()

        run_interrupted(export)
        self.assert_warned("has not reached 'items'")

    def test_a_new_step_before_a_begun_loop_is_reported(self):
        run_interrupted(self.task(lambda: step("new" if self.notes else "old", int) or self.loop()))
        self.assertEqual(self.notes, [1, 2, 3])
        self.assert_warned("runs 'new' before 'items'")

    def test_a_begun_loop_cannot_change_what_its_cursor_means(self):
        for options in {"state": 0}, {"token": len}:
            self.notes.clear()
            export = self.task(lambda options=options: self.loop(**(options if self.notes else {})))
            self.assertRaisesRegex(CheckpointError, "since it began", run_interrupted, export)

    def test_one_idempotency_key_for_all_items_is_reported(self):
        @self.task
        def export():
            for _ in each("items", numbers(2)):
                step("charge", len, idempotency_key("charge"))

        with self.assertLogs(level="WARNING") as logs:
            export()
        self.assertIn("for several items", logs.output[0])

    def test_the_first_state_is_not_the_state(self):
        first = {"count": 0}

        @self.task
        def export(is_right):
            loop = each("items", numbers(3), state=first)
            for _ in loop:
                (loop.state if is_right else first)["count"] += 1
            return loop.state

        self.assertEqual((run_interrupted(export, True), first), ({"count": 3}, {"count": 0}))
        self.assertRaisesRegex(CheckpointError, "not its first value", export, False)

    def test_a_revoke_runs_a_step_in_finally(self):
        @self.task
        def export():
            try:
                self.loop()
            finally:
                step("unlock", self.note, is_handover())

        self.patch(testing.Interrupter, "ask", lambda *_: None if self.notes else "revoked")
        run_interrupted(export)
        self.assertIs(self.notes[0], False)

    def test_a_source_in_another_order_than_its_key_fails_unless_it_looks_the_key_up(self):
        rows = [{"id": number} for number in (5, 1, 4, 2, 3, 6)]

        def compared(after):
            return [row for row in rows if row["id"] > (after or 0)][:4]

        @self.task
        def export(source, key):
            for item in each("rows", source, key):
                self.note(item)

        with self.assertLogs(level="WARNING"):
            export(lambda after: rows[rows.index({"id": after}) + 1 if after else 0 :][:4], lambda row: row["id"])
            self.assertEqual(self.notes, rows)
            with self.assertRaisesRegex(CheckpointError, "comes twice"):
                export(lambda after: filter(None, [compared(after)]), lambda batch: batch[-1]["id"])
            rows[:2] = rows[1::-1]
            self.assertRaisesRegex(CheckpointError, "comes twice", export, compared, lambda row: row["id"])

    def test_a_handover_skips_a_step_in_finally_and_all_that_needs_its_value(self):
        @self.task
        def export():
            try:
                self.loop()
            finally:
                step("clean", self.note, "clean")
                self.note(is_handover())
                self.note(f"url {step('close', int)}")

        run_interrupted(export)
        self.assertEqual(self.notes, [1, True, 2, True, 3, True, "clean", False, False, "url 0"])
        self.assert_warned("skips 'clean' at a handover", "skips 'close' at a handover")

    def test_a_step_that_has_cleaned_up_before_a_retry_is_reported_but_a_handler_is_not(self):
        @partial(self.task, autoretry_for=[OSError])
        def export():
            try:
                for item in each("items", numbers(3)):
                    if item == 2 and not self.notes:
                        raise OSError
            except OSError:
                step("alert", self.note, "alert")
                raise
            finally:
                if not is_handover():
                    step("clean", int)

        run_interrupted(export)
        self.assert_warned("skips 'clean'")

    def test_an_item_that_swallows_its_interruption_is_not_finished(self):
        @self.task
        def export():
            for _ in each("shops", numbers(2)):
                with suppress(BaseException):
                    self.loop()

        run_interrupted(export)
        self.assertEqual(self.notes, [1, 2, 3] * 2)
