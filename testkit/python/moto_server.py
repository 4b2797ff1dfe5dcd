"""moto's server on a port of 127.0.0.1, for one request at a time.

moto's queues are not safe for threads: concurrent requests lose messages and deliver others twice. One lock prevents
that, and a long poll releases it while it waits. `GET /requests` returns the number of requests by action.
"""

from __future__ import annotations

import io
import json
import logging
import sys
import threading
from collections import Counter
from collections.abc import Iterable
from typing import Any

from moto.moto_server.werkzeug_app import DomainDispatcherApplication, create_backend_app
from moto.sqs.models import Queue, SQSBackend
from werkzeug.serving import make_server

moto = DomainDispatcherApplication(create_backend_app)
turn = threading.Condition()
requests: Counter[str] = Counter()


def wait_for_messages(queue: Any, timeout: int) -> None:
    turn.wait(timeout / 4)


def application(environ: dict[str, Any], start_response: Any) -> Iterable[bytes]:
    # Read before the lock is taken, so that a stopped client holds up no other.
    environ["wsgi.input"] = io.BytesIO(environ["wsgi.input"].read(int(environ.get("CONTENT_LENGTH") or 0)))
    with turn:
        if environ["PATH_INFO"] == "/requests":
            start_response("200 OK", [])
            return [json.dumps(requests).encode()]
        requests[environ.get("HTTP_X_AMZ_TARGET", environ["REQUEST_METHOD"]).split(".")[-1]] += 1
        response = list(moto(environ, start_response))
        turn.notify_all()
        return response


if __name__ == "__main__":
    setattr(Queue, "wait_for_messages", wait_for_messages)  # noqa: B010
    # This check scans the whole queue several times for each received message, and no test runs for days.
    setattr(SQSBackend, "is_message_valid_based_on_retention_period", lambda *_: True)  # noqa: B010
    logging.getLogger("werkzeug").setLevel(logging.ERROR)
    server = make_server("127.0.0.1", int(sys.argv[1]), application, threaded=True)
    print("listening", flush=True)
    server.serve_forever()
