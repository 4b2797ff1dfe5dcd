"""Looks for the passwords of `secretive.py` in all commands, replies, logs and pages."""

import os
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor

import redis
from celery.worker.control import Panel
from proj import SERVER, app, work
from rig import CELERIAC, CELERY, DEADLINE, Monitor, Process, celeriac, until, worker

redis.Redis.from_url(os.environ["BROKER"]).execute_command("ACL SETUSER", "me", "on", ">hunter2", "~*", "&*", "+@all")
LOGIN = f"me:hunter2@{SERVER}"
#: The words after each command. A new command fails the test until it is here or in `OTHERS`.
COMMANDS = {
    "amqp": "queue.declare celery",
    "call": "work",
    "check": "",
    "control": "enable_events",
    "export-config": "-o -",
    "failed": "list",
    "graph": "bootsteps",
    "inspect": "report",
    "limits": "",
    "list": "bindings",
    "logtool": "--help",
    "migrate": f"redis://{LOGIN}/3 redis://{LOGIN}/4 --timeout 0.1",
    "multi": "show one",
    "postgres": "migrate --sql",
    "probe": "--help",
    "purge": "-f -Q other",
    "redis": f"doctor -b redis://{LOGIN}/0",
    "report": "",
    "result": "--help",
    "schedule": "list",
    "show": "queues",
    "status": "",
    "upgrade": "--help",
}
#: These keep running, and their logs are read below; or they show nothing of the app by themselves.
OTHERS = {"beat", "events", "monitor", "worker", "demo", "help", "run", "shell"}


def look(place, text):
    assert "hunter2" not in text, f"{place}: {re.findall('.{0,80}hunter2.{0,20}', text)}"
    return text


def command(name):
    words = [*CELERIAC, *([] if name == "redis" else ["-A", "proj"]), name, *COMMANDS[name].split()]
    ended = subprocess.run(words, capture_output=True, text=True, timeout=DEADLINE, stdin=subprocess.DEVNULL)
    return look(name, ended.stdout + ended.stderr)


listed = set(re.findall(r"^  ([a-z][\w-]+)  ", celeriac("--help"), re.MULTILINE))
assert len(listed) > 15 and listed <= {*COMMANDS, *OTHERS}, listed - {*COMMANDS, *OTHERS}
monitor = Monitor()
processes = [
    monitor,
    Process([*CELERIAC, "-A", "proj", "events", "--dump"], PYTHONUNBUFFERED="1"),
    Process([*CELERIAC, "-A", "proj", "beat", "-l", "debug"]),
    worker("ours@h", "-l", "debug", "-c", "1"),
    worker("theirs@h", "-l", "debug", "-P", "solo", "-Q", "theirs", program=CELERY),
]
failed = work.delay().id
monitor.wait_for_state(failed, "FAILURE")

with ThreadPoolExecutor(2) as pool:
    assert "shop.invalid" in dict(zip(COMMANDS, pool.map(command, COMMANDS)))["report"]

for name in sorted(name for name, meta in Panel.meta.items() if meta.type == "inspect" and name != "objgraph"):
    replies = app.control.broadcast(name, reply=True, destination=["ours@h", "theirs@h"], timeout=DEADLINE)
    assert len(replies) == 2, name
    for reply in replies:
        text = look(f"{name} of {list(reply)}", repr(reply))
        assert name not in ("conf", "report") or "shop.invalid" in text, text

until(lambda: "shop.invalid" in monitor.page("worker/ours@h"))
paths, seen = ["", "metrics", "api/workers?refresh=1", "api/tasks", "api/queues/length", f"task/{failed}"], set()
while paths:
    if (path := paths.pop()) not in seen:
        seen.add(path)
        paths += re.findall('href="/([^"#?]*)', look(path, monitor.page(path)))
assert {"limits", "schedule", "worker/theirs%40h"} <= seen, seen

for process in processes:
    look(process.popen.args, process.log())
