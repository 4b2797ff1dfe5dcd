"""What takes the time of a lease or a silence, and the other programs of Celery."""

import json
import socket
from contextlib import suppress
from importlib.util import find_spec
from unittest import skipUnless
from urllib.request import urlopen

from fixture import CELERY, DEADLINE, Case, eventually, kill

TASKS = "SELECT id FROM @.message WHERE task_id IS NOT NULL"


class Timeouts(Case):
    def short_lease(self):
        return self.url(more="&visibility_timeout=1")

    def test_the_task_of_a_killed_worker_returns_and_its_successor_ignores_old_commands(self):
        app, worker = self.app(), self.worker(CELERY, "-c", "1", url=self.short_lease())
        result = app.send_task("block", ["task"])
        eventually(self.notes)
        kill(worker)
        app.control.shutdown()
        self.release()
        self.worker(CELERY, "-c", "1", url=self.short_lease())
        self.assertEqual(result.get(DEADLINE), "task")
        self.assertEqual(len(self.notes()), 2)

    def keeps_its_lease_while_blocked(self, pool):
        self.worker(CELERY, "-P", pool, url=self.short_lease())
        result = self.app().send_task("block", ["task", pool in ("gevent", "eventlet")])
        eventually(self.notes)
        (owner,), (began,) = self.sql("SELECT owner FROM @.message"), self.sql("SELECT now()")
        has_outlasted = f"SELECT true FROM @.owner o WHERE id = {owner}"
        has_outlasted += f" AND @.last_renewal(o) - '{began}' > lapses_after"
        eventually(lambda: self.sql("CALL @.sweep_if_due()") or self.sql(has_outlasted))
        self.assertEqual(self.sql("SELECT owner FROM @.message"), [owner])
        self.release()
        self.assertEqual(result.get(DEADLINE), "task")
        eventually(lambda: not self.sql(TASKS))
        self.assertEqual(self.notes(), ["task"])

    def test_a_blocked_solo_worker_keeps_its_lease(self):
        self.keeps_its_lease_while_blocked("solo")

    @skipUnless(find_spec("gevent"), "no gevent")
    def test_a_blocked_gevent_worker_keeps_its_lease(self):
        self.keeps_its_lease_while_blocked("gevent")

    @skipUnless(find_spec("eventlet"), "no eventlet")
    def test_a_blocked_eventlet_worker_keeps_its_lease(self):
        self.keeps_its_lease_while_blocked("eventlet")

    def test_a_worker_goes_on_after_an_outage(self):
        proxy, app = self.proxy(), self.app()
        self.worker(CELERY, "-P", "threads", "-E", url=self.url(proxy.url))
        proxy.go_away()
        result = app.send_task("note", ["task"])
        eventually(lambda: "Cannot connect to" in self.log())
        proxy.is_away = False
        self.assertEqual(result.get(DEADLINE), "task")
        self.assertTrue(app.control.ping(["one@test"], timeout=DEADLINE))

    def test_a_send_leaves_a_connection_that_a_proxy_keeps_although_it_is_dead(self):
        proxy = self.proxy()
        connection = self.connect(self.url(proxy.url))
        self.send(connection, "a")
        proxy.dead.update(proxy.sockets)
        self.send(connection, "b", retry=True)
        self.assertEqual(self.sql("SELECT count(*) FROM @.message"), [2])

    @skipUnless(find_spec("flower"), "no Flower")
    def test_flower_sees_the_tasks_of_beat(self):
        with socket.create_server(("127.0.0.1", 0)) as free:
            port = free.getsockname()[1]
        self.worker(CELERY, "-c", "1")
        self.start(CELERY, "beat")
        self.start(CELERY, "flower", "--address=127.0.0.1", f"--port={port}")

        def page(path):
            with suppress(OSError), urlopen(f"http://127.0.0.1:{port}/{path}") as answer:
                return answer.read().decode()
            return "{}"

        eventually(lambda: any(task["state"] == "SUCCESS" for task in json.loads(page("api/tasks")).values()))
        self.assertIn("one@test", json.loads(page("api/workers?refresh=1")))
        self.assertNotIn(":secret", page("broker") + page("worker/one@test") + self.log())
