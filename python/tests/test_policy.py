"""The rules of Python's processes for each combination of settings, in the form of `policy/record.rs`."""

import itertools
import os
import unittest
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch

from celeriac.compat import policy

RECORD = Path(__file__).parents[2] / "crates/worker/src/settings/policy/python.txt"
SWITCHES = ("early_return", "recovery", "skip_repeats", "shield_tasks", "hold_results", "fast_paths", "follow_sentinel")
AXES = [
    *((name, ("unset", "false", "true")) for name in SWITCHES),
    ("rebalance_quorum", ("unset", "true")),
    ("delivery", ("unset", "standard", "adaptive", "celery")),
    ("lost_after", ("unset", "60")),
]
#: Only these cures ask for their stronger modes.
CURES = {"tasks_wait_for_store": "holds_results", "defers_late_results": "has_fast_paths"}


def answers(values):
    os.environ.clear()
    os.environ.update((f"CELERIAC_{name.upper()}", value) for (name, _), value in zip(AXES, values) if value != "unset")
    rules = policy.of(SimpleNamespace(conf={}))._asdict()
    return [str(value).lower() if rules.get(CURES.get(name), True) else "-" for name, value in rules.items()]


def tree(column, axes, depth):
    if not axes:
        return f": {column[0]}\n"
    (name, values), *rest = axes
    size, branches = len(column) // len(values), {}
    for index, value in enumerate(values):
        branches.setdefault(column[index * size : (index + 1) * size], []).append(value)
    if len(branches) == 1:
        return tree(column[:size], rest, depth)
    indent = "  " * depth
    lines = (f"{indent}{name} = {', '.join(same)}{tree(part, rest, depth + 1)}" for part, same in branches.items())
    return "\n" + "".join(lines)


class Record(unittest.TestCase):
    def test_the_rules_are_as_recorded(self):
        with patch.dict(os.environ):
            rows = [answers(values) for values in itertools.product(*(values for _, values in AXES))]
        text = "".join(name + tree(column, AXES, 1) for name, column in zip(policy.Policy._fields, zip(*rows)))
        if "UPDATE_RECORD" in os.environ:
            RECORD.write_text(text)
        self.assertEqual(RECORD.read_text(), text)
