"""Cursors pass through the serializers unchanged."""

import unittest
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from uuid import uuid4

from celeriac.resumable.queries.cursors import decode, encode
from kombu.serialization import dumps, loads


class Cursors(unittest.TestCase):
    def test_each_kind_of_value(self):
        values = [None, True, 2**63 - 1, -(2**70), "2020-01-01", "é", b"\xff", 1e-7, float("nan"), Decimal("1.10")]
        values += [uuid4(), date.max, datetime.max, datetime.now(timezone(timedelta(hours=2))), time.max, timedelta.max]
        for serializer in ("json", "msgpack", "yaml", "pickle"):
            kind, encoding, data = dumps(list(map(encode, values)), serializer)
            self.assertEqual(repr(list(map(decode, loads(data, kind, encoding, accept=[kind])))), repr(values))
