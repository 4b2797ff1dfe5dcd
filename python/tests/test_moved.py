"""What the guards make of `MOVED`, which a node of a Redis Cluster may answer for good."""

import unittest
from types import SimpleNamespace
from unittest import mock

import redis
from celeriac.guards import failover
from celeriac.main import writer
from celeriac.messenger import worker_page, writes

#: Old versions of redis-py have the class only for a cluster client.
ERRORS = (redis.exceptions.MovedError("1 127.0.0.1:1"), redis.ResponseError("MOVED 1 127.0.0.1:1"))


class Moved(unittest.TestCase):
    def test_a_waiting_write_is_given_up(self) -> None:
        write = writes.Write(writes.STATE)
        for error in ERRORS:
            tested = writer.Writer(mock.Mock(), 0, 0)
            tested.backend = SimpleNamespace(get_task_meta=mock.Mock(side_effect=error))
            tested.attempt = mock.Mock(return_value=SimpleNamespace(writes=[write], error=error))
            with mock.patch.object(writer, "PAUSE", 0):
                self.assertEqual(tested.answer(write)[0], "failed")
            self.assertEqual(tested.attempt.call_count, writer.MAX_DROPS)

    def test_only_a_plain_connection_that_got_it_is_replaced(self) -> None:
        cluster = object.__new__(redis.RedisCluster)
        doubt = worker_page.fields[worker_page.DOUBTED]
        for error in ERRORS:
            for on_connect, answered in ((None, failover.REFUSED), (cluster.on_connect, None)):
                connection = redis.Connection(redis_connect_func=on_connect)
                failover.notice(connection, error)
                self.assertEqual(getattr(connection, failover.ANSWERED, None), answered)
        self.assertEqual(worker_page.fields[worker_page.DOUBTED], doubt)
