"""A release of Celery or its libraries that changes a private name gives a warning or a refusal, and fails no task."""

import re
import shutil
import sys
import tempfile
import unittest
from importlib import import_module
from pathlib import Path

from celeriac.compat import installed, private_names

from .harness import PATIENCE, Host, job


class Changed(unittest.TestCase):
    def copy(self, package, **replacements):
        """The variables of a worker that has a copy of the package with these words replaced."""
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        copy = Path(shutil.copytree(import_module(package).__path__[0], Path(folder.name, package)))
        for file in copy.rglob("*.py"):
            source = before = file.read_text()
            for old, new in replacements.items():
                source = re.sub(rf"\b{old}\b", new, source) if old in source else source
            if source != before:
                file.write_text(source)
        return {"PYTHONPATH": f"{folder.name}:{Path(__file__).with_name('apps')}"}

    def refusal(self, variables, **options):
        with Host(env=variables, start=False, **options) as host:
            host.send_start()
            message = host.link.receive()
            self.assertNotEqual(message and message[0], "ready")
            self.assertEqual(host.process.wait(PATIENCE), 1)
            self.assertIn("It works with Celery 5.3.6 to ", host.stderr())
            return host.stderr()

    def run_task(self, variables):
        """Returns the notes of the start, and the fast paths that are off."""
        with Host(env=variables) as host:
            child = host.fork(0)
            child.run(job(1, "basic.add", 2, 3))
            self.assertEqual(child.answers(1)[1][1:4:2], ("ok", "5"))
            return host.report["notes"], {name for name, state in child.paths.items() if "off" in state}

    def test_a_worker_stops_without_a_name_that_it_needs(self):
        for name in ("_localized", "_announce_revoked", "_task_stack"):
            self.assertIn(f"has no {name} in celery.", self.refusal(self.copy("celery", **{name: "_renamed"})))

    def test_a_name_of_one_pool_stops_only_that_pool(self):
        variables = self.copy("celery", _live_receivers="_receivers_alive")
        self.assertIn("cannot run the pool asyncio", self.refusal(variables, pool="asyncio"))
        self.assertEqual(self.run_task(variables)[0], [])

    def test_an_optimization_is_switched_off_with_a_warning(self):
        variables = self.copy("celery", _LocalStack="_Stack", _saferepr="_repr", _new_key_to_old="_o", _does_info="_i")
        notes, off = self.run_task(variables)
        self.assertEqual(off, {"lookups", "redis_results", "repr"})
        self.assertEqual(len(notes), 4, notes)
        self.assertIn("has no _LocalStack in celery.utils.threads, so the worker runs without the fast path lookups",
                      "\n".join(notes))  # fmt: skip

    def test_a_newer_library_switches_off_the_paths_that_copy_it(self):
        variables = self.copy("kombu")
        with open(Path(variables["PYTHONPATH"].partition(":")[0], "kombu/__init__.py"), "a") as file:
            file.write("\nsys.modules[__name__].__version__ = '5.99.0'\n")
        notes, off = self.run_task(variables)
        self.assertEqual(off, {"lookups", "publishing", "redis_results"})
        self.assertRegex("\n".join(notes), "^kombu 5.99.0 is newer than this celeriac, so the worker runs without")


class Installed(unittest.TestCase):
    def test_every_feature_has_its_names(self):
        features = [*vars(private_names).values(), *private_names.FAST_PATHS.values()]
        for feature in filter(lambda one: isinstance(one, private_names.Feature), features):
            if feature is not private_names.OPTIONAL:
                for module in feature.names:
                    import_module(module.partition(".")[0])
                self.assertEqual((installed.lacks(feature), installed.is_too_new(feature)), (None, None))

    def test_a_name_counts_only_as_a_whole_word(self):
        found = [installed.has_word(source, b"_set") for source in (b"_set", b"a._set(", b"_set_all re_set _sets")]
        self.assertEqual(found, [True, True, False])

    def test_the_lint_finds_a_name_that_is_not_listed_and_one_that_is_not_used(self):
        sys.path.append(str(Path(__file__).parents[2]))
        self.addCleanup(sys.path.pop)
        problems = import_module("xtask.private_names").problems
        feature = private_names.Feature("", ("a",), {"celery": "_listed _unused"})
        source = "from celery import _one\nclass A:\n def _own(self): self._mine, x._listed, getattr(x, '_two')"
        found = re.findall(r"\b_\w+", " ".join(problems({"a.py": source, "b.py": "x._listed"}, [feature])))
        self.assertEqual(found, ["_one", "_two", "_listed", "_unused"])
