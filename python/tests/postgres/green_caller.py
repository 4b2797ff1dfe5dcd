"""Many greenlets wait for results that others store, on one connection."""

from gevent import monkey

monkey.patch_all()

import sys  # noqa: E402

import celeriac  # noqa: E402, F401
import gevent  # noqa: E402
from celery import Celery  # noqa: E402

app = Celery(broker="memory://", backend=sys.argv[1])
numbers = range(1, 201)
waits = [gevent.spawn(app.AsyncResult(f"t{number}").get, timeout=120) for number in numbers]
gevent.sleep(0)
gevent.joinall([gevent.spawn(app.backend.mark_as_done, f"t{number}", number) for number in numbers], raise_error=True)
assert [one.get() for one in waits] == list(numbers)
