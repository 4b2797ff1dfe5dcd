"""Python clients with Celery's worker, and with ours."""

import signal

from fixture import CELERIAC, CELERY, DEADLINE, DIRECT, POOLED, Case, eventually
from kombu.common import Broadcast

VALUE = {"text": "ü\0", "list": [1, None]}


class Workers(Case):
    def serves_a_client(self, program, server, *options):
        url = self.url(server)
        worker, app = self.worker(program, "-c", "2", *options, url=url), self.app(url)
        self.assertEqual(app.send_task("retry_once", [VALUE]).get(DEADLINE), VALUE)
        self.assertEqual(app.send_task("note", ["all"], queue=Broadcast("all")).get(DEADLINE), "all")
        inspect = app.control.inspect(["one@test"], timeout=DEADLINE)
        shown = repr([inspect.stats()["one@test"]["broker"], inspect.conf()["one@test"], inspect.report()])
        self.assertNotIn(":secret", shown + self.log())
        app.control.shutdown()
        self.assertEqual(worker.wait(DEADLINE), 0, self.log())
        self.assertEqual(self.sql("SELECT id FROM @.message WHERE task_id IS NOT NULL"), [])

    def test_ours_serves_a_client(self):
        self.serves_a_client(CELERIAC, DIRECT)

    def test_celery_s_serves_a_client_behind_a_pooler(self):
        self.serves_a_client(CELERY, POOLED, "-E")

    def test_the_built_in_package_installs_the_schema(self):
        self.assertEqual(self.start(CELERIAC, "purge", "-f").wait(DEADLINE), 0, self.log())
        self.assertEqual(self.sql("SELECT number FROM @.version"), [3])

    def test_celery_s_discards_what_was_revoked_before_its_start_and_shuts_down_warmly(self):
        app = self.app(self.url(more="-client"))
        revoked = [app.send_task("note", ["revoked"], countdown=countdown) for countdown in (None, 10**6)]
        app.control.revoke([result.id for result in revoked])
        worker = self.worker(CELERY, "-c", "1")
        eventually(lambda: all(result.state == "REVOKED" for result in revoked))

        app.send_task("block", ["running"])
        app.send_task("note", ["prefetched"])
        eventually(lambda: self.notes() and self.log().count("received") == 4)
        self.assertEqual(len(self.backends()), 2)
        worker.send_signal(signal.SIGTERM)
        eventually(lambda: not self.sql("SELECT owner FROM @.consumer WHERE queue = 'celery'"))
        self.release()
        self.assertEqual(worker.wait(DEADLINE), 0, self.log())
        self.assertEqual(self.notes(), ["running"])
        self.assertEqual(self.sql("SELECT owner FROM @.message WHERE task_id IS NOT NULL"), [None])
