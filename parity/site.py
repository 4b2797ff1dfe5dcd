"""A worker with a virtual host of its own, and all that can be observed of it."""

from __future__ import annotations

import os
import signal
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

from celery import Celery

from parity.bodies import journal
from parity.broker import Broker
from parity.launch import Launch
from parity.wire import Wire

ROOT = Path(__file__).parent.parent
Kind = Literal["Celery", "celeriac"]
#: A worker that is this late is not coming.
DEADLINE = 60.0
#: Seconds between two looks.
POLL = 0.05
#: Seconds in which a worker takes a message that it wants.
SOON = 2.0
FINAL = {"SUCCESS": "task-succeeded", "FAILURE": "task-failed", "REVOKED": "task-revoked"}


@dataclass(frozen=True)
class Servers:
    """What the suite is given."""

    broker: Broker
    backend: str
    python: str
    celeriac: str
    files: Path
    #: What follows the options of celeriac's worker.
    settings: tuple[str, ...] = ()


class Site:
    """One worker and its situations."""

    def __init__(self, kind: Kind, worker: Launch, make_app: Callable[[str, str], Celery], servers: Servers) -> None:
        """`make_app` takes the URLs of the broker and the result backend."""
        self.kind, self.worker, self.servers = kind, worker, servers
        self.name = f"parity-{os.getpid()}-{kind}-{worker.name.replace(' ', '-')}"
        self.files = servers.files / self.name
        self.files.mkdir(parents=True)
        servers.broker.create(self.name)
        self.wire = Wire(*servers.broker.address)
        self.app = make_app(servers.broker.vhost(self.name), servers.backend)
        self.processes: list[subprocess.Popen[bytes]] = []
        #: How the workers ended, one after the other.
        self.exits: list[int | None] = []
        #: When the worker was ready, the last time.
        self.ready = 0.0
        #: When each task was sent.
        self.sent: dict[str, float] = {}
        #: Tasks that did not get as far as they should.
        self.late: set[str] = set()
        #: The ids of the tasks that were sent, by situation.
        self.tasks: dict[str, list[str]] = {}
        self.events: list[dict[str, Any]] = []
        #: The size of the tasks' journal when it was read, and what was in it.
        self._journal: tuple[int, list[dict[str, Any]]] = (0, [])
        self._receiver: Any = None
        ready = threading.Event()
        self._listener = threading.Thread(target=self._listen, args=(ready,), daemon=True)
        self._listener.start()
        ready.wait(DEADLINE)

    # The worker.

    def start(self) -> None:
        """Starts the worker, and waits until it is ready or has ended."""
        environment = {
            **{name: value for name, value in os.environ.items() if not name.startswith("CELER")},
            "C_FORCE_ROOT": "1",
            "PYTHONDONTWRITEBYTECODE": "1",
            "PYTHONPATH": str(ROOT),
            "TZ": "UTC",
            "PARITY_BROKER": self.servers.broker.vhost(self.name, self.wire.port),
            "PARITY_BACKEND": self.servers.backend,
            "PARITY_FILES": str(self.files),
            "PARITY_WORKER": self.worker.name,
            **self.worker.environment,
        }
        for number in range(1, self.worker.instances + 1):
            self.log_file = self.files / f"log-{len(self.exits) + number}"
            with self.log_file.open("wb") as log:
                process = subprocess.Popen(
                    self._command(number),
                    cwd=self.files,
                    env=environment,
                    stdin=subprocess.DEVNULL,
                    stdout=log,
                    stderr=log,
                    start_new_session=True,
                )
            self.processes.append(process)
            self.until(lambda: " ready." in self.log() or self.has_ended())
        self.ready = time.monotonic()

    def _command(self, number: int) -> list[str]:
        python, worker = self.servers.python, self.worker
        program = [python, "-m", "celery"] if self.kind == "Celery" else [self.servers.celeriac, "--python", python]
        options = ["-A", "parity.app", "worker", "-l", "info", "-E", "-n", f"w{number}@parity", *worker.options]
        options += ["--without-gossip", "--without-mingle", "--without-heartbeat", "-c", str(worker.concurrency)]
        return program + options + ([*worker.own_options, *self.servers.settings] if self.kind == "celeriac" else [])

    def log(self) -> str:
        """What the worker that was started last has written."""
        return self.log_file.read_text(errors="replace")

    def has_ended(self) -> bool:
        return all(process.poll() is not None for process in self.processes)

    def signal(self, name: str) -> None:
        for process in self.processes:
            if process.poll() is None:
                process.send_signal(getattr(signal, name))

    def ends(self) -> None:
        """Waits for the worker's end, and notes its exit code."""
        self.until(self.has_ended)
        self.exits += [process.poll() for process in self.processes]
        self.kill()
        self.processes = []

    def kill(self) -> None:
        """Kills the worker with all its processes, as the end of a machine does."""
        for process in self.processes:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()

    def close(self) -> None:
        """Leaves nothing behind but files."""
        self.kill()
        if self._receiver:
            self._receiver.should_stop = True
            self._listener.join()
        self.wire.close()
        self.app.close()
        self.servers.broker.delete(self.name)

    # What happened.

    def until(self, condition: Callable[[], Any], seconds: float = DEADLINE) -> bool:
        """Whether it came true in time."""
        deadline = time.monotonic() + seconds
        while not condition():
            if time.monotonic() > deadline:
                return False
            time.sleep(POLL)
        return True

    def events_of(self, task: str) -> list[dict[str, Any]]:
        """A task's events, in order."""
        return [event for event in list(self.events) if event.get("uuid") == task]

    def kinds(self, task: str) -> list[str]:
        return [event["type"] for event in self.events_of(task)]

    def runs(self, task: str, what: str = "begins") -> list[dict[str, Any]]:
        """When a task began, or ended."""
        path = self.files / "journal"
        size = path.stat().st_size if path.exists() else 0
        if size != self._journal[0]:
            self._journal = size, journal(self.files)
        return [entry for entry in self._journal[1] if entry["id"] == task and entry["what"] == what]

    def result(self, task: str) -> Mapping[str, Any]:
        found: Mapping[str, Any] = self.app.backend.get_task_meta(task, cache=False)
        return found

    def is_settled(self, task: str) -> bool:
        """Whether the broker has no message of the task: the client sent one, retries sent others."""
        seen = Counter(entry.what for entry in self.wire.of(task))
        return seen["acknowledged"] + seen["rejected"] > seen["published"]

    def reached(self, task: str, stage: str) -> bool:
        """How far a task got.

        - `sent`: the broker has it.
        - `received`: the worker has told so; `delivered`: it has been sent the message.
        - `running`: it runs, and the worker knows.
        - `settled`: its message is acknowledged or rejected; `quiet`: and nothing runs.
        - `taken N`: the worker has been sent that many messages.
        - `left`: no worker has taken it for a while.
        - `both`: each of two messages has been run.
        - `stored`: it is settled, and there is a result; `ended`: and the event that belongs to it.
        """
        kinds = self.kinds(task)
        begun = len(self.runs(task))
        if begun and kinds.count("task-started") >= begun:
            (self.files / f"known-{task}-{begun}").touch()
        if stage == "received":
            return "task-received" in kinds
        if stage == "delivered":
            return bool(self.wire.of(task))
        if stage == "running":
            return begun > 0 and "task-started" in kinds
        if stage == "settled":
            return self.is_settled(task)
        if stage == "quiet":
            return self.is_settled(task) and 0 < begun == len(self.runs(task, "ends"))
        if stage == "stored":
            return self.is_settled(task) and self.result(task)["status"] in FINAL
        if stage == "ended":
            return self.is_settled(task) and FINAL.get(self.result(task)["status"]) in kinds
        if stage.startswith("taken"):
            return len([entry for entry in list(self.wire.entries) if entry.what == "delivered"]) >= int(
                stage.split()[1]
            )
        if stage == "left":
            return time.monotonic() - max(self.sent[task], self.ready) > SOON
        if stage == "both":
            return kinds.count("task-succeeded") == 2
        return stage == "sent"

    def wait_for_events(self) -> None:
        """Returns when all events are there that were sent before."""
        with self.app.connection_for_write() as connection:
            dispatcher = self.app.events.Dispatcher(connection, hostname="parity")
            dispatcher.send("task-heard-out", uuid=self.name)
        self.until(lambda: self.kinds(self.name))

    def left(self) -> dict[str, str]:
        """Which tasks are still in which queue; those that are dead have a reason."""
        found = {}
        with self.app.connection_for_read() as connection, connection.channel() as channel:
            for queue in self.servers.broker.queues(self.name):
                while message := channel.basic_get(queue["name"], no_ack=True):
                    deaths = message.headers.get("x-death")
                    place = deaths[0]["reason"] if queue["name"] == "dead" else "left"
                    found[message.properties.get("correlation_id", "")] = place
        return found

    def _listen(self, ready: threading.Event) -> None:
        with self.app.connection_for_read() as connection:
            self._receiver = self.app.events.Receiver(connection, handlers={"*": self.events.append})
            self._receiver.on_consume_ready = lambda *_, **__: ready.set()
            self._receiver.capture(limit=None, timeout=None, wakeup=False)
