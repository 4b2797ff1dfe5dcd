"""Sends tasks as a traced web request does, and waits for the last task that follows from them."""

from proj import app, first

TRACE, SPAN = "1" * 32, "2" * 16
CONTEXT = {"traceparent": f"00-{TRACE}-{SPAN}-01", "sentry-trace": f"{TRACE}-{SPAN}-1"}
# Sentry and ddtrace read the nested headers.
HEADERS = {**CONTEXT, "headers": CONTEXT, "__django_structlog__": {"request_id": "the request"}}

first.apply_async(task_id="expired", headers=dict(HEADERS), expires=-1)
app.send_task("unknown", task_id="unknown")
first.apply_async(task_id="first", headers=dict(HEADERS))
for task in ("expired", "unknown", "fails"):
    app.AsyncResult(task).get(timeout=100, propagate=False)
