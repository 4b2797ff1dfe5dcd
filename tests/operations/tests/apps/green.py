"""Tasks for the pools gevent and eventlet, and a client that prints what it observes of them."""

import os
import threading
import time
from pathlib import Path

import kombu.asynchronous.hub
from celery import Celery, signals
from celery.exceptions import SoftTimeLimitExceeded
from kombu import Queue

app = Celery("proj")
PATIENCE = 100
crowd = threading.Barrier(1000, action=Path("met").touch)


def tick():
    Path("ticks").mkdir(exist_ok=True)
    while True:
        time.sleep(0.02)
        Path("ticks", str(os.getpid())).touch()


@signals.worker_init.connect
def start_thread(**_):
    threading.Thread(target=tick, daemon=True).start()


@signals.worker_ready.connect
def start_timer(**_):
    threading.Timer(0.1, Path("timer").touch).start()


@app.task
def surroundings():
    wait_for("timer")
    wait_for(f"ticks/{os.getpid()}")
    ticking = set(os.listdir("ticks")) - {str(os.getppid())}  # the thread also runs before the fork
    # kombu binds `sleep` when it is imported.
    return kombu.asynchronous.hub.sleep.__module__.split(".")[0], len(ticking)


@app.task(bind=True, ignore_result=True)
def meet(self):
    own = self.request.id
    crowd.wait()
    assert self.request.id == own


@app.task(bind=True)
def connects_to_store(self):
    self.update_state(state="STORED")
    return "client" in vars(self.backend)


@app.task
def double(number):
    return 2 * number


@app.task
def nested():
    return double.delay(21).get(PATIENCE)


@app.task(autoretry_for=(Exception,))
def wait(name):
    try:
        Path(f"{name}.began").touch()
        wait_for(name)
    except SoftTimeLimitExceeded:
        return "soft limit"
    finally:
        Path(f"{name}.unwound").touch()


@app.task(autoretry_for=(Exception,))
def sleep(seconds=1000):
    time.sleep(seconds)


@app.task
def spin(name):
    Path(f"{name}.began").touch()
    try:
        while True:
            pass
    finally:
        time.sleep(0.1)
        Path(f"{name}.unwound").touch()


@app.task(on_success=lambda *_: wait_for("exceeded"))
def slow_end():
    return 21


def never_yield():
    print(repr(spin.apply_async(["limited"], time_limit=0.2).get(PATIENCE, propagate=False)))
    revoked = spin.delay("revoked")
    wait_for("revoked.began")
    revoked.revoke(terminate=True)
    print(repr(revoked.get(PATIENCE, propagate=False)), double.delay(1).get(PATIENCE))
    assert Path("limited.unwound").exists() and Path("revoked.unwound").exists()


class Late(app.Task):
    def before_start(self, *_):
        Path("late.began").touch()
        wait_for("exceeded")

    def __call__(self):
        time.sleep(1000)


@app.task(base=Late)
def late():
    pass


def wait_for(name):
    until(Path(name).exists)


def until(condition):
    deadline = time.monotonic() + PATIENCE
    while not (found := condition()):
        assert time.monotonic() < deadline, condition
        time.sleep(0.02)
    return found


def ask(command):
    return getattr(app.control.inspect(["w@h"], timeout=PATIENCE), command)()["w@h"]


def common():
    events = Queue("seen", app.events.Dispatcher(enabled=False).exchange, "task.#")(app.connection().channel())
    events.declare()
    print(*surroundings.delay().get(PATIENCE), nested.delay().get(PATIENCE))
    pool = ask("stats")["pool"]
    print(pool["implementation"], pool["max-concurrency"])
    result = wait.delay("revoked")
    wait_for("revoked.began")
    print([request["args"] for request in until(lambda: [one for one in ask("active") if one["id"] == result.id])])
    result.revoke(terminate=True)
    wait_for("revoked.unwound")
    until(lambda: result.state == "REVOKED")
    seen = []
    while "task-revoked" not in seen:
        body = until(lambda: events.get(no_ack=True, accept=["application/json"])).payload
        seen += [one["type"] for one in (body if isinstance(body, list) else [body]) if one["uuid"] == result.id]
    # Celery also reports a killed greenlet as a success.
    print(*(kind for kind in seen if kind != "task-succeeded"))


def hard_limit():
    print(repr(sleep.apply_async(time_limit=0.5).get(PATIENCE, propagate=False)))


def soft_limit():
    print(wait.apply_async(["soft"], soft_time_limit=0.5).get(PATIENCE))


def exceed_limits_outside_the_body():
    late.apply_async(task_id="late", soft_time_limit=0.1)
    wait_for("late.began")
    slow_end.apply_async(task_id="end", soft_time_limit=0.1, time_limit=0.2, link=double.s().set(task_id="link"))


def show_results(*ids):
    for id in ids:
        print(repr(app.AsyncResult(id).get(PATIENCE, propagate=False)))


def thousand():
    """The tasks arrive in one burst, which is more than the socket of the pool's process holds."""
    for _ in range(1000):
        meet.apply_async(queue="crowd")
    app.control.add_consumer("crowd")
    wait_for("met")


def leave_running():
    wait.delay("last")
    wait_for("last.began")
