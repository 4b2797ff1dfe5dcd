"""Kills callers at random moments. `CELERIAC_TEST_SEED` chooses others."""

import os
import signal
import time
import traceback
from itertools import count
from random import Random

from callers import KINDS
from celery import group
from fixture import CELERIAC, DEADLINE, DIRECT, eventually
from senders import Senders

TRANSACTIONS = 1000
SEED = os.environ.get("CELERIAC_TEST_SEED", "0")


class Kills(Senders):
    def test_each_committed_row_has_exactly_one_task(self):
        worker = self.worker(CELERIAC, "-c", "2")
        self.app(celeriac_send_in_transaction=True, task_ignore_result=True)
        self.sql("CREATE TABLE @.orders (name text)")
        (start,) = self.sql("SELECT now()")
        random, begun, kills = Random(SEED), 0, 0
        while begun < TRANSACTIONS:
            begun += self.kill_a_caller(random.choice(list(KINDS)), f"{SEED}-{kills}", random)
            kills += 1
        # The server may still be committing for the last caller.
        others = f"backend_type = 'client backend' AND application_name <> '@' AND backend_start > '{start}'"
        eventually(lambda: not self.sql(f"SELECT pid FROM pg_stat_activity WHERE {others}"))
        eventually(lambda: not self.sql("SELECT id FROM @.message WHERE task_id IS NOT NULL"))
        worker.terminate()
        self.assertEqual(worker.wait(DEADLINE), 0, self.log())
        rows = self.sql("SELECT name FROM @.orders")
        print(f"seed {SEED}: {begun} transactions, {kills} kills, {len(rows)} rows")
        self.assertGreater(len(rows), TRANSACTIONS / 2)
        self.assertCountEqual(self.notes(), rows)

    def kill_a_caller(self, kind, name, random):
        """Returns how many transactions it has begun. The kill comes within about the time of the one before."""
        reader, writer = os.pipe()
        if not (child := os.fork()):
            try:
                caller = KINDS[kind](DIRECT)
                for number in count():
                    os.write(writer, b".")
                    self.transact(caller, kind, f"{name}-{number}")
            finally:
                traceback.print_exc()
                os._exit(1)
        os.close(writer)
        with open(reader, "rb", buffering=0) as starts:
            times = [starts.read(1) and time.monotonic() for _ in range(random.randint(2, 5))]
            self.assertTrue(all(times), f"{kind} has failed")
            time.sleep(random.random() * (times[-1] - times[-2]))
            os.kill(child, signal.SIGKILL)
            self.assertEqual(os.waitpid(child, 0)[1], signal.SIGKILL)
            return len(times) + len(starts.readall())

    def transact(self, caller, kind, name):
        random = Random(name)

        def order(*names):
            for one in names:
                caller.execute(f"INSERT INTO {self.schema}.orders VALUES ('{one}')")
            if len(names) > 1:
                caller.send(group(self.note.s(one) for one in names))
            elif kind == "Django":
                self.note.delay_on_commit(*names)
            else:
                caller.send(self.note.s(*names))

        with caller.transaction(commits=random.random() < 0.8):
            order(f"{name}-first")
            if random.random() < 0.6:
                with caller.transaction(commits=random.random() < 0.5):
                    order(f"{name}-left", f"{name}-right")
            if random.random() < 0.3:
                order(f"{name}-last")
