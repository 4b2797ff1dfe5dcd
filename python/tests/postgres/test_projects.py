"""The Django project in `shop` with both workers, with its own tests, and on another broker."""

import subprocess
import sys
from itertools import product

import psycopg
from fixture import CELERIAC, CELERY, HERE, eventually
from senders import Project

ON_SQLITE = """
import celeriac, celery, django.test
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "real.db"}}
class Sends(django.test.TestCase):
    def test(self):
        celery.Celery(broker="sqla+sqlite:///real.db").send_task("note")
"""


class Starts(Project):
    def test_another_broker_is_refused(self):
        for program, command in [*product((CELERIAC, CELERY), ("worker", "beat")), (CELERIAC, "check")]:
            with self.subTest(program=program, command=command):
                output = self.exits(1, *program, "-A", "shop", command, broker=self.redis())
                self.assertIn("celeriac_send_in_transaction needs PostgreSQL as the broker, and not redis", output)

    def test_check_compares_the_databases(self):
        line = (*CELERIAC, "-A", "shop", "check", "--timeout", "60")
        self.exits(0, sys.executable, "-m", "django", "migrate")
        self.assertIn("Django's database is the broker's", self.exits(0, *line))
        self.assertIn("default is not the broker's", self.exits(1, *line, broker=self.url()))

    def test_the_check_of_a_scheduler_and_its_takeover_both_apply(self):
        start = "import shop, celery.beat; celery.beat.Service(shop.app).start()"
        output = self.exits(1, CELERIAC[0], "run", sys.executable, "-c", start, broker=self.redis())
        self.assertIn("needs PostgreSQL as the broker", output)
        # The takeover comes second here, so its message is first.
        script = f"import celeriac.postgres; celeriac.install(); {start}"
        self.assertIn("own beat service", self.exits(1, sys.executable, "-c", script, broker=self.redis()))

    def test_the_tests_of_a_project_have_a_queue_of_their_own(self):
        test = (sys.executable, "-m", "django", "test", "--noinput", "--pattern", "checks.py")
        for options in [], ["--parallel", "2"], ["--keepdb"], ["--keepdb"], []:
            self.assertIn("Ran 6 tests", self.exits(0, *test, "shop", *options))
        self.exits(0, *test, "shop.checks.WithoutDatabase")
        self.exits(0, sys.executable, "-m", "pytest", "-p", "no:cacheprovider", HERE / "shop/checks.py")
        self.assertEqual(self.sql("SELECT datname FROM pg_database WHERE datname LIKE 'test_@%'"), [])
        with psycopg.connect(self.database) as real:
            self.assertEqual(real.execute("SELECT to_regnamespace('celeriac')").fetchone(), (None,))

    def test_so_have_those_of_a_project_on_sqlite(self):
        (self.folder / "lite.py").write_text(ON_SQLITE)
        self.exits(0, sys.executable, "-m", "django", "test", "lite", DJANGO_SETTINGS_MODULE="lite")
        self.assertFalse((self.folder / "real.db").exists())


class Workers(Project):
    def serves_the_shop(self, program, *options):
        self.exits(0, sys.executable, "-m", "django", "migrate")
        with open(self.folder / "log", "w") as log:
            command = self.command(*program, "-A", "shop", "worker", "-c", "2", "-l", "info", *options)
            worker = subprocess.Popen(**command, stdout=log, stderr=log)
        self.addCleanup(worker.wait)
        self.addCleanup(worker.terminate)
        self.exits(0, sys.executable, "-m", "django", "shell", "-c", "from shop.client import main; main()")
        wanted = ["chained", "in_a_task", "replaced", "retried", "sum_3", "view"]
        eventually(lambda: len(self.notes()) >= len(wanted))
        self.assertEqual(sorted(self.notes()), wanted, self.log())

    def serves_a_coroutine(self):
        self.app(self.database).send_task("shop.tasks.nest_awaited")
        eventually(lambda: "in_a_coroutine" in self.notes())
        self.assertNotIn("rolled_back", self.notes())

    def test_ours(self):
        self.serves_the_shop(CELERIAC)
        self.serves_a_coroutine()

    def test_ours_with_the_pool_asyncio(self):
        self.serves_the_shop(CELERIAC, "-P", "asyncio")
        self.serves_a_coroutine()

    def test_ours_with_gevent(self):
        self.serves_the_shop(CELERIAC, "-P", "gevent")

    def test_celery_s(self):
        self.serves_the_shop(CELERY)

    def test_pytest_with_celeriac(self):
        words = ["-m", "pytest", "-p", "celeriac.pytest_plugin", "--celeriac", "-p", "no:cacheprovider"]
        output = self.exits(0, sys.executable, *words, HERE / "shop/with_pytest.py", broker="memory://")
        self.assertIn("the tests started 1 worker", output)
