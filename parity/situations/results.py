"""What becomes of tasks whose results cannot be stored."""

from __future__ import annotations

from parity.bodies import Body, raises, returns
from parity.situation import Situation, Worker

SETTING = "result_backend"
LATE = {"acks_late": True}
#: Nobody listens there. The client, which looks for results, has the real one.
AWAY = Worker(
    "no backend",
    settings={"result_backend_transport_options": {"retry_policy": {"max_retries": 2, "interval_start": 0.1}}},
    environment={"PARITY_BACKEND": "redis+socket:///nonexistent/redis.sock"},
)


def away(what: str, body: Body, **task: object) -> Situation:
    return Situation(f"the result backend is away: {what}", SETTING, AWAY, body, task, end="settled")


SITUATIONS = [
    away("a task succeeds", returns),
    away("a task with acks_late succeeds", returns, **LATE),
    away("a task fails", raises),
    away("a task with acks_late fails", raises, **LATE),
    away("a task with ignore_result succeeds", returns, ignore_result=True),
]
