"""What Rust or the package mirrors, copies or replaces is as it was when somebody compared it (`originals.txt`)."""

import ast
import hashlib
import inspect
import json
import os
import re
import subprocess
import sys
import textwrap
import unittest
from functools import reduce
from importlib import import_module
from pathlib import Path

TABLE = Path(__file__).with_name("originals.txt")
ROOT = TABLE.parents[2]
#: How a comment names the file of an original.
CITATION = re.compile(r"`((?:amqp|billiard|celery|kombu)/[\w/]+)\.py`")
#: The worker and the transports that celeriac replaces. Each of their files counts, whether or not a comment names it.
REPLACED_FOLDERS = ("celery/apps", "celery/concurrency", "celery/worker", "kombu/transport/virtual")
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
    """Each function or file with the hashes of its known forms."""
    lines = (line.split() for line in TABLE.read_text().splitlines() if line and not line.startswith("#"))
    return {name: hashes for name, *hashes in lines}


def path_of(name):
    """Only the package is imported, since a transport needs the library of its broker."""
    package, _, rest = name.partition("/")
    return Path(import_module(package).__file__).parent / rest


def source_of(name):
    """That of a function, of a file, or of the package that a file has become. It is empty if there is none."""
    if name.endswith(".py"):
        path = path_of(name)
        files = [path] if path.exists() else sorted(path.with_suffix("").glob("*.py"))
        return "\n".join(file.read_text(encoding="utf-8") for file in files)
    module, _, path = name.partition(":")
    try:
        function = reduce(inspect.getattr_static, path.split("."), import_module(module))
    except (AttributeError, ImportError):
        return ""
    function = getattr(function, "fget", None) or getattr(function, "func", function)
    return textwrap.dedent(inspect.getsource(function))


def citations():
    """The files of ours that name each original. Of the package's, only those count whose functions are not listed."""
    found, listed = {}, {name.partition(":")[0].replace(".", "/") for name in rows() if ":" in name}
    for pattern in ("crates/*/src/**/*.rs", "crates/*/src/**/*.lua", "python/celeriac/**/*.py"):
        for file in ROOT.glob(pattern):
            for name in CITATION.findall(file.read_text(encoding="utf-8")):
                if file.suffix != ".py" or name not in listed:
                    found.setdefault(f"{name}.py", set()).add(str(file.relative_to(ROOT)))
    return found


def hash_of(name):
    """Comments, docstrings and indentation of the whole do not count. `ast.dump` would differ between Pythons."""
    if not (source := source_of(name)):
        return "none"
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
            cited = citations()
            lines = (" ".join([name, *sorted(cited.get(name, ()))]) for name in new)
            self.assertFalse("\n".join(lines), "Compare these with their copies. Then run with UPDATE_ORIGINALS=1.")

    def test_each_file_that_a_comment_names_is_listed(self):
        known = rows()
        self.assertEqual({name: files for name, files in citations().items() if name not in known}, {})

    def test_each_file_of_the_worker_is_listed(self):
        files = {
            f"{folder}/{file.relative_to(path_of(folder))}"
            for folder in REPLACED_FOLDERS
            for file in path_of(folder).rglob("*.py")
            if file.stat().st_size
        }
        self.assertEqual(sorted(files - rows().keys()), [])

    def test_each_original_exists_in_some_version(self):
        self.assertEqual([name for name, hashes in rows().items() if hashes == ["none"]], [])

    def test_all_that_fast_paths_and_guards_replace_or_bypass_is_listed(self):
        replaced, states = output_of(REPLACED)
        self.assertEqual(set(states.values()), {"on"}, states)
        self.assertEqual(sorted(set(replaced) - rows().keys()), [])
