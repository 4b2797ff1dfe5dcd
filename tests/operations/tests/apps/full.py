"""Tasks that make their Redis full."""

import time

import redis
from celery import Celery

app = Celery("proj")
server = redis.Redis.from_url(app.conf.broker_url)


@app.task
def fill():
    server.config_set("maxmemory", 1)
    return "filled"


@app.task(bind=True)
def again(self):
    if not self.request.retries:
        fill()
        raise self.retry(countdown=0)
    return "filled"


@app.task
def echo(value):
    return value


@app.task
def drop(_):
    pass


def send(name):
    """The first write that the server refuses is a result, a next step, or the message of a retry."""
    {"result": fill.s(), "chain": fill.s() | echo.s(), "retry": again.s()}[name].apply_async(task_id=name)


def outcome(name):
    result = app.AsyncResult(name)
    while not result.ready():
        time.sleep(0.02)
    return result.result


def overfill():
    """Leaves a server that has room again only when half of its tasks have run."""
    for _ in range(40):
        drop.delay("x" * 200_000)
    echo.apply_async([0], task_id="last")
    server.config_set("maxmemory", server.info("memory")["used_memory"] // 2)
