"""The functions that the package copies or replaces are as they were when somebody compared them (`originals.txt`)."""

import ast
import hashlib
import inspect
import json
import os
import subprocess
import sys
import textwrap
import unittest
from functools import reduce
from importlib import import_module
from pathlib import Path

TABLE = Path(__file__).with_name("originals.txt")
#: Installs all fast paths and guards, and prints the functions of Celery and its libraries that they replace or bypass.
REPLACED = """
import json, logging
from types import FunctionType, SimpleNamespace
from celery import Celery
from celeriac.compat import patch
from celeriac.fast import path

found, require_stock, owner_of = set(), patch.require_stock, patch.owner_of

def note(owner, name):
    member = getattr(owner, name)
    while hasattr(member, "__wrapped__"):
        member = member.__wrapped__
    if type(member) is FunctionType and patch.package_of(member) in ("amqp", "celery", "kombu", "redis"):
        found.add(f"{member.__module__}:{member.__qualname__}")

path.require_stock = lambda owner, *names: [note(owner, name) for name in names]
patch.owner_of = lambda cls, name: note(cls, name) or owner_of(cls, name)
from celeriac import fast, guards
app = Celery(backend="redis://127.0.0.1:1")
app.log.setup(logging.INFO, colorize=False)
messenger = SimpleNamespace(send=lambda _: None)
guards.install(app, messenger)
paths = fast.install(app, messenger)
fast.defer_results(app, paths, None)
print(json.dumps([sorted(found), {name: one.state for name, one in paths.items()}]))
"""


def rows():
    """Each function with the hashes of its known forms."""
    lines = (line.split() for line in TABLE.read_text().splitlines() if line and not line.startswith("#"))
    return {name: hashes for name, *hashes in lines}


def hash_of(name):
    """Comments, docstrings and indentation of the whole do not count. `ast.dump` would differ between Pythons."""
    module, _, path = name.partition(":")
    try:
        function = reduce(inspect.getattr_static, path.split("."), import_module(module))
    except (AttributeError, ImportError):
        return "none"
    function = getattr(function, "fget", None) or getattr(function, "func", function)
    source = textwrap.dedent(inspect.getsource(function))
    lines = source.splitlines()
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
            lines[node.lineno - 1 : node.end_lineno] = [""] * (node.end_lineno - node.lineno + 1)
    code = "\n".join(line for line in lines if line.strip() and not line.lstrip().startswith("#"))
    return hashlib.sha256(code.encode()).hexdigest()[:8]


def changed():
    """In a new interpreter, because other tests install fast paths."""
    script = "import json; from tests.test_originals import *; print(json.dumps({n: hash_of(n) for n in rows()}))"
    known = rows()
    return {name: now for name, now in output_of(script).items() if now not in known[name]}


def output_of(script):
    return json.loads(subprocess.check_output([sys.executable, "-c", script], cwd=TABLE.parents[1], timeout=60))


class Originals(unittest.TestCase):
    def test_none_has_changed(self):
        new = changed()
        if os.environ.get("UPDATE_ORIGINALS"):
            lines = ((line, new.get(line.partition(" ")[0])) for line in TABLE.read_text().splitlines())
            TABLE.write_text("".join(f"{line} {now}\n" if now else f"{line}\n" for line, now in lines))
        else:
            self.assertFalse("\n".join(new), "Compare these with their copies. Then run with UPDATE_ORIGINALS=1.")

    def test_all_that_fast_paths_and_guards_replace_or_bypass_is_listed(self):
        replaced, states = output_of(REPLACED)
        self.assertEqual(set(states.values()), {"on"}, states)
        self.assertEqual(sorted(set(replaced) - rows().keys()), [])
