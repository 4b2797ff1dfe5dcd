"""The result backend with Celery's worker, and with ours, and in the tests of a Django project."""

import os
import subprocess
import sys
from unittest import mock

from celeriac.postgres import status
from celery import chord, group
from celery.exceptions import ChordError
from fixture import CELERIAC, CELERY, DEADLINE, DIRECT, HERE, POOLED, Case, eventually

PROJECT = """
import celeriac, celery, django.test, psycopg
given = psycopg.conninfo.conninfo_to_dict(URL)
DATABASES = {"default": {name.upper(): given[name] for name in ("user", "password", "host", "port")}}
DATABASES["default"].update(ENGINE="django.db.backends.postgresql", NAME=given["dbname"], TEST={"NAME": SCHEMA})
app = celery.Celery(broker=f"{URL}?schema={SCHEMA}", backend=f"{URL}?schema={SCHEMA}")
class Stores(django.test.TestCase):
    def test(self):
        app.backend.mark_as_done("a", 1)
        assert app.AsyncResult("a").get() == 1 and app.backend.shares_broker()
"""


class Projects(Case):
    def test_their_tests_keep_results_from_the_real_database(self):
        (self.folder / "project.py").write_text(f"URL, SCHEMA = {DIRECT!r}, {self.schema!r}{PROJECT}")
        variables = {**os.environ, "PYTHONPATH": str(HERE.parents[1]), "DJANGO_SETTINGS_MODULE": "project"}
        subprocess.run([sys.executable, "-m", "django", "test", "project"], cwd=self.folder, env=variables, check=True)
        self.assertEqual(self.sql("SELECT to_regnamespace('@')"), [None])


class Workers(Case):
    def runs_workflows(self, program, server):
        url = self.url(server)
        with mock.patch.dict(os.environ, CELERY_RESULT_BACKEND=url):
            self.worker(program, "-c", "2", "-I", "workflows", url=url)
        app = self.app(url, result_backend=url)
        app.set_current()

        def task(name, *args, **kwargs):
            return app.signature(name, args, kwargs)

        def value_of(workflow):
            return workflow.delay().get(DEADLINE)

        self.assertEqual(value_of(task("retry_once", "ü") | task("same", customer=42)), "ü")
        self.assertEqual(self.sql("SELECT result FROM @.task WHERE kwargs ->> 'customer' = '42'"), ["ü"])
        self.assertEqual(value_of(chord([task("same", number) for number in range(20)], task("same"))), [*range(20)])
        self.assertEqual(sorted(value_of(chord([task("extend")], task("same")))), [1, 2])
        inner = chord([task("same", 1), task("same", 2)], group(task("same"), task("same")))
        self.assertEqual(value_of(chord([inner, task("same", 3)], task("same"))), [[[1, 2], [1, 2]], 3])
        # By its id: the handle of the chord raises the part's own error, if it sees that first.
        failed = app.AsyncResult(chord([task("fail"), task("same", 1)], task("same")).delay().id)
        self.assertRaisesRegex(ChordError, "KeyError", failed.get, DEADLINE)
        self.assertEqual(value_of(task("count")), "second")
        self.assertEqual(self.notes(), ["first"])

        result = task("progress").delay()
        eventually(lambda: result.info == {"done": 1} and status(result) == "running")
        self.release()
        self.assertEqual(result.get(DEADLINE), "progress")
        eventually(lambda: not self.sql("SELECT id FROM @.chord_part"))
        self.assertNotIn("chord_unlock[", self.log())
        self.assertNotIn(":secret", self.log())

    def test_ours_runs_workflows(self):
        self.runs_workflows(CELERIAC, DIRECT)

    def test_ours_holds_a_result_during_an_outage_of_its_store(self):
        proxy = self.proxy()
        (self.folder / "impatient.py").write_text(
            "from tasks import app\napp.conf.result_backend_transport_options = {'retry_policy': {'max_retries': 0}}"
        )
        store = f"{proxy.url}?schema={self.schema}_results"
        with mock.patch.dict(os.environ, CELERY_RESULT_BACKEND=store):
            self.worker(CELERIAC, "-c", "1", "-I", "impatient")
        result = self.app(result_backend=f"{DIRECT}?schema={self.schema}_results").send_task("block", ["held"])
        eventually(self.notes)
        proxy.go_away()
        self.release()
        eventually(lambda: "Cannot connect to the result store" in self.log())
        proxy.is_away = False
        self.assertEqual((result.get(DEADLINE), self.notes()), ("held", ["held"]))

    def test_celery_s_runs_workflows_behind_a_pooler(self):
        self.runs_workflows(CELERY, POOLED)
