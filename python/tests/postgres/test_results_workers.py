"""The result backend with Celery's worker, and with ours."""

import os
from unittest import mock

from celeriac.postgres import status
from celery import chord, group
from celery.exceptions import ChordError
from fixture import CELERIAC, CELERY, DEADLINE, DIRECT, POOLED, Case, eventually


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
        self.assertRaisesRegex(ChordError, "KeyError", value_of, chord([task("fail"), task("same", 1)], task("same")))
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

    def test_celery_s_runs_workflows_behind_a_pooler(self):
        self.runs_workflows(CELERY, POOLED)
