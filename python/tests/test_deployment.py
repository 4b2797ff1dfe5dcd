"""What tells the stages of an app apart."""

import unittest

from celeriac.client.deployment import deployment_facts, queue_of
from celery import Celery
from kombu import Queue
from kombu.common import Broadcast


def app_with(route, **settings):
    app = Celery("shop", broker="memory://", set_as_current=False)
    app.conf.update(task_routes=route and {"mail": route}, **settings)

    @app.task(name="mail", shared=False)
    def mail():
        pass

    return app


class Deployment(unittest.TestCase):
    def test_an_entry_states_a_queue_of_its_app(self):
        cases = [
            (None, None, "celery"),
            ({"queue": "live"}, None, "live"),
            ({"queue": "live", "routing_key": "mail"}, None, "live"),
            ({"queue": "mail"}, [Queue("live.mail", alias="mail")], "live.mail"),
            ({"queue": "all"}, [Broadcast("all")], "all"),
            ({"exchange": "tasks", "routing_key": "live"}, None, "tasks/live"),
        ]
        for route, queues, expected in cases:
            with self.subTest(expected):
                app = app_with(route, task_queues=queues)
                self.assertEqual(queue_of(app, {"task": "mail"}), expected)
                facts = deployment_facts(app)
                self.assertIn(expected, facts["own_queues"])
                self.assertEqual(facts["names_queues"], route is not None)

    def test_celerys_own_entries_belong_to_every_stage(self):
        self.assertIsNone(queue_of(app_with({"queue": "live"}), {"task": "celery.backend_cleanup"}))
