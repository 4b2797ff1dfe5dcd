"""An app whose tasks and receivers use the processes of their worker."""

import ctypes
import logging
import os
import pdb
import queue
import signal
import subprocess
import sys
import time
from contextlib import suppress
from logging.handlers import QueueHandler, QueueListener
from pathlib import Path

import billiard
import prices
from celery import Celery, signals
from celery.worker import state
from celery.worker.control import control_command

app = Celery("proj")
app.conf.worker_pool_restarts = True
PATIENCE = 100


def note(text):
    app.backend.client.rpush("notes", text)


def next_note():
    return app.backend.client.blpop("notes", PATIENCE)[1].decode()


def until(condition):
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.01)


def has_ended(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().split()[2] == "Z"
    except OSError:
        return True


if os.environ.get("LOGS_IN_A_THREAD"):

    @signals.setup_logging.connect
    def log_in_a_thread(**_):
        records = queue.Queue()
        logging.basicConfig(level=logging.INFO, handlers=[QueueHandler(records)])
        QueueListener(records, logging.StreamHandler(sys.__stderr__)).start()


@control_command()
def block(state):
    """Blocks the main process where Python's signal handlers do not run."""
    note("blocked")
    signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    while not Path("go").exists():
        ctypes.PyDLL(None).usleep(10_000)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())


@signals.worker_shutting_down.connect
def leaving(sig, how, **_):
    with open("signals", "a") as file:
        file.write(f"{sig} {how}\n")


@signals.worker_shutdown.connect
def sum_up(**_):
    Path("total").write_text(f"{dict(state.total_count)} {len(state.active_requests)}")


@signals.worker_ready.connect
def take_signal(**_):
    if os.environ.get("TAKES_TERM"):
        signal.signal(signal.SIGTERM, lambda *_: note("own handler"))


@app.task
def interrupt_calls():
    """A timer raises an exception in the middle of calls to the messenger."""

    def expire(*_):
        raise KeyboardInterrupt

    signal.signal(signal.SIGALRM, expire)
    for number in range(200):
        with suppress(KeyboardInterrupt):
            signal.setitimer(signal.ITIMER_REAL, (number + 1) / 100_000)
            while True:
                assert "other" not in state.revoked
    state.revoked.add("one")
    signals.task_received.connect(lambda request, **_: note(request.id), weak=False)
    return ["one" in state.revoked, "other" in state.revoked]


@app.task
def price():
    return prices.PRICE


def wait():
    note("waits")
    until(Path("go").exists)
    return "done"


early = app.task(name="early")(wait)
late = app.task(name="late", acks_late=True)(wait)


@app.task
def end_process():
    helper = billiard.Process(target=time.sleep, args=(PATIENCE * 2,))
    helper.start()
    until(lambda: helper.terminate() or not helper.is_alive())
    return "ended"


@app.task
def encode(way):
    if way == "group":
        os.setpgrp()
    encoder = subprocess.Popen(["sleep", str(PATIENCE * 2)])
    if way == "handler":
        signal.signal(signal.SIGTERM, lambda *_: (encoder.kill(), sys.exit(1)))
    note(encoder.pid)
    encoder.wait()


def end_helpers():
    print(end_process.delay().get(PATIENCE))
    encode.apply_async(["group"], time_limit=3)
    pids = [next_note()]
    revoked = encode.delay("handler")
    pids.append(next_note())
    revoked.revoke(terminate=True)
    until(lambda: all(map(has_ended, pids)))


@app.task
def debugged():
    answer = [0]
    pdb.Pdb(stdout=sys.__stdout__).set_trace()
    return answer[0]


if __name__ == "__main__":
    if "install" in sys.argv:
        import celeriac

        celeriac.install()
    prices.PRICE = "prepared"
    app.worker_main(["worker", "-l", "info", "-c", 1, "-n", "w@h", "--without-mingle"])
