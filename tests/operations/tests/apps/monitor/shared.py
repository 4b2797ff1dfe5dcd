"""Scenarios on a broker that is shared, full or restricted. `python shared.py NAME` runs one."""

import json
import socket
import sqlite3
import subprocess
import sys
import threading
import time
import urllib.parse
from pathlib import Path

import redis
from kombu import Queue
from proj import add, app, hold, mail, ran
from rig import CELERIAC, CELERY, Monitor, celeriac, depth, event, run, until, worker

STORE = "celeriac.failed"


def kept_ids(*words, **variables):
    return [task["id"] for task in json.loads(run(*words, "--json", **variables).stdout)]


def keep(ids, queue="celery", name="mail.send", age=0):
    """Adds tasks to the store in the form of 0.2.0."""
    store = Queue(STORE, queue_arguments={"x-queue-type": "classic"})
    failed = int((time.time() - age) * 1000)
    failure = {"queue": queue, "exception": "OSError()", "failed_ms": failed, "expires_ms": failed + 10**9}
    options = {"confirm_publish": True} if app.conf.broker_url.startswith("amqp") else {}
    with app.connection(transport_options=options) as connection:
        producer = connection.Producer()
        for task_id in ids:
            headers = {"id": task_id, "task": name, "celeriac_failure": failure}
            producer.publish([["x" * 1000], {}, {}], routing_key=STORE, headers=headers, declare=[store])
    return list(ids)


def numbered(count):
    return [f"task-{number}" for number in range(count)]


def stage(name="proj", **settings):
    return {"APP_NAME": name, "SETTINGS": json.dumps({"celeriac_keep_failed": True, **settings})}


class Relay:
    """Passes connections on to the broker, counts what that sends, and changes its product name."""

    def __init__(self):
        self.received, self.sent = 0, bytearray()
        url = urllib.parse.urlsplit(app.conf.broker_url)
        server = socket.create_server(("127.0.0.1", 0))
        self.url = app.conf.broker_url.replace(f":{url.port}", f":{server.getsockname()[1]}")
        threading.Thread(target=self.serve, args=(server, url.port), daemon=True).start()

    def serve(self, server, port):
        while True:
            client, broker = server.accept()[0], socket.create_connection(("127.0.0.1", port))
            for ends in ((client, broker, False), (broker, client, True)):
                threading.Thread(target=self.copy, args=ends, daemon=True).start()

    def copy(self, source, target, is_answer):
        try:
            while data := source.recv(65536):
                self.received += is_answer * len(data)
                if not is_answer:
                    self.sent.extend(data)
                target.sendall(data.replace(b"productS\0\0\0\x08RabbitMQ", b"productS\0\0\0\x08LavinMQ "))
            target.shutdown(socket.SHUT_WR)
        except OSError:
            pass


def commands_of_two_stages():
    production = stage(task_default_queue="production")
    worker("staging@h", "-c", "1", "-Q", "celery,extra")
    worker("production@h", "-c", "1", **production)
    ours = keep(["old"], name="reports.build", age=7200)
    theirs = keep(["old-production"], "production") + keep(["old-extra"], "extra")
    for queue in ("extra", "production"):
        task_id = mail.apply_async(["x"], queue=queue).id
        (ours if queue == "extra" else theirs).append(task_id)
        until(lambda task_id=task_id: task_id in kept_ids("failed", "list"))
    failed = ["-A", "proj", "failed"]
    assert kept_ids(*failed, "list") == ours
    assert kept_ids(*failed, "list", **production) == [theirs[0], theirs[2]]
    assert kept_ids(*failed, "list", **stage("other", task_routes={"*": {"queue": "extra"}})) == ["old-extra"]
    assert kept_ids("failed", "list", "--name", "rep*") == ["old"]
    assert kept_ids("failed", "list", "--since", "1h", "--queue", "celery, extra") == ["old-extra", ours[1]]
    nothing = run("failed", "retry", "--name", "rep*", "--since", "1h")
    assert (nothing.stdout, nothing.stderr) == ("", "No kept task matches.\n")
    assert "Would delete 5 tasks." in celeriac("failed", "delete", "--all", "--dry-run")
    assert "of other apps" in celeriac(*failed, "delete", theirs[2], "--queue", "production", code=1)

    Path("healed").touch()
    retried = run(*failed, "retry", "--all")
    assert retried.stdout.split()[::2] == ours and "Left out 3 tasks" in retried.stderr, retried
    assert celeriac(*failed, "delete", "--all") == "Deleted 0 tasks.\n"
    assert celeriac(*failed, "delete", "--queue", "extra") == "Deleted 1 task.\n"
    assert kept_ids("failed", "list") == [theirs[0], theirs[2]]


def buttons_of_two_stages():
    production = stage(task_default_queue="production")
    worker("staging@h", "-c", "1", events=False)
    worker("production@h", **production)
    worker("legacy@h", "-c", "1", "-Q", "legacy", program=CELERY, events=False, **production)
    keep(["ours"])
    keep(["old"], "production")
    monitor = Monitor()
    failed, running = mail.apply_async(["x"], queue="production"), hold.apply_async(["end"], queue="production")
    for task_id, state in [("old", "FAILURE"), (failed.id, "FAILURE"), (running.id, "STARTED")]:
        monitor.wait_for_state(task_id, state)
    until(lambda: len(monitor.api("workers?status=1")) == 3)
    add.apply_async([1, 2], queue="idle")
    Path("healed").touch()

    refused = [("retry", {"id": failed.id}), ("retry", {"id": "old"}), ("revoke", {"id": running.id})]
    refused += [("purge", {"target": "idle"}), ("pause", {"target": "legacy"})]
    refused += [(verb, {"target": name}) for verb in ("grow", "shutdown") for name in ("production@h", "legacy@h")]
    for verb, form in refused:
        assert "is not known to belong" in monitor.act(verb, **form), (verb, form)
    for path in ["worker/shutdown/legacy@h", "worker/pool/shrink/production@h", f"task/revoke/{running.id}"]:
        assert monitor.request(f"api/{path}", {})[0] == 403, path
    assert "enabled on 1 worker." in monitor.act("enable-events")
    assert monitor.act("retry-all", q="state:failed") == "Sent 1 task again."
    assert kept_ids("failed", "list") == ["old", failed.id] and depth("idle") == 1
    until(lambda: ran("mail"))
    assert Monitor("--db=b", "--own-queues=idle").act("purge", target="idle") == "Deleted 1 message from idle."


def pauses_of_buttons_and_commands():
    def consumers():
        return sorted(
            name for name, queues in app.control.inspect(timeout=60, limit=2).active_queues().items() if queues
        )

    def is_shown():
        monitor.page("worker/ours@h")  # otherwise the monitor asks only once a minute
        return "Resume celery" in monitor.page("queues")

    worker("ours@h", "-c", "1")
    worker("theirs@h", "-c", "1", program=CELERY)
    monitor = Monitor()
    until(lambda: len(monitor.api("workers?status=1")) == 2)
    assert "Paused celery on 2 workers" in monitor.act("pause", target="celery")
    assert consumers() == []
    celeriac("control", "resume_queue", "celery")
    until(lambda: not is_shown() and consumers() == ["ours@h", "theirs@h"])
    celeriac("control", "pause_queue", "celery")
    until(lambda: is_shown() and consumers() == [])
    assert "Resumed celery on 2 workers" in monitor.act("resume", target="celery")
    assert consumers() == ["ours@h", "theirs@h"]


def deploy_during_pause():
    def queues():
        answers = app.control.inspect(timeout=60, limit=3).active_queues()
        return {name: [queue["name"] for queue in own] for name, own in answers.items()}

    programs = {"ours@h": CELERIAC, "theirs@h": CELERY}
    old = [worker(name, "-c", "1", program=program) for name, program in programs.items()]
    worker("stays@h", "-c", "1", program=CELERY)
    monitor = Monitor()
    until(lambda: len(monitor.api("workers?status=1")) == 3)
    assert "Paused celery on 3 workers" in monitor.act("pause", target="celery")
    for process in (*old, monitor):
        process.kill()
    time.sleep(4)  # an uptime counts with a margin of 3 s, and is rounded
    for name, program in programs.items():
        worker(name, "-c", "1", "-Q", "other", program=program)
    monitor = Monitor()
    assert "Resumed celery on 1 worker. Restart" in monitor.act("resume", target="celery")
    assert queues() == {"ours@h": ["other"], "theirs@h": ["other"], "stays@h": ["celery"]}


def stages_that_differ_in_routes():
    """Both have the same name and default queue, which their other tasks use."""
    staging, production = (
        stage(task_routes={"mail.*": {"queue": name}, "reports.*": {"queue": name}}) for name in ("stage", "live")
    )
    worker("staging@h", "-c", "1", "-Q", "celery,stage", **staging)
    worker("production@h", "-c", "1", "-Q", "celery,live", "-B", **production)
    worker("mail@h", "-c", "1", "-Q", "live", **production)
    monitor = Monitor(**staging)
    ours, theirs = (mail.apply_async(["x"], queue=queue).id for queue in ("stage", "live"))
    until(lambda: len(kept_ids("failed", "list")) == 2)
    assert kept_ids("-A", "proj", "failed", "list", **staging) == [ours]
    assert run("-A", "proj", "failed", "delete", "--all", **staging).stdout == "Deleted 1 task.\n"
    assert kept_ids("failed", "list") == [theirs]

    entry = until(lambda: kept_ids("schedule", "list"))[-1]
    until(lambda: entry in monitor.page("schedule") and len(monitor.api("workers?status=1")) == 3)
    refused = {"run-entry": entry, "pause-entry": entry, "purge": "live", "shutdown": "mail@h"}
    for verb, target in refused.items():
        assert "is not known to belong" in monitor.act(verb, target=target), verb
    assert monitor.request("api/worker/queue/add-consumer/staging@h?queue=live", {})[0] == 403
    assert monitor.request("api/worker/queue/add-consumer/staging@h?queue=new", {})[0] == 200


def pages():
    """Readers at the same time each see all tasks, and a failure does not make the monitor read them again."""
    ids, relay = keep(numbered(1050)), Relay()
    readers = [subprocess.Popen([*CELERIAC, "failed", "list", "-j"], stdout=subprocess.PIPE) for _ in range(3)]
    for reader in readers:
        assert [task["id"] for task in json.loads(reader.communicate(timeout=60)[0])] == ids
    celeriac("-b", relay.url, "failed", "show", ids[0])
    assert relay.received < 400_000, relay.received

    worker("one@h", "-c", "1")
    monitor = Monitor(before=["-b", relay.url])
    until(lambda: "original message" in monitor.page(f"task/{ids[-1]}"))
    until(lambda: depth(STORE) == len(ids))
    before, failed = relay.received, mail.delay("x").id
    until(lambda: "original message" in monitor.page(f"task/{failed}"))
    # A watched monitor counts the store every 2 s.
    counts = relay.sent.count(STORE.encode())
    until(lambda: monitor.page("") and relay.sent.count(STORE.encode()) > counts + 2)
    assert relay.received - before < 400_000, relay.received - before
    assert celeriac("failed", "delete", *ids[::2]) == "Deleted 525 tasks.\n"
    assert kept_ids("failed", "list") == [*ids[1::2], failed]


def another_amqp_server():
    """The store has at most five tasks."""
    ids, url = keep(numbered(30)), Relay().url
    worker("one@h", "-c", "1", CELERY_BROKER_URL=url)
    failed = mail.delay("x").id
    until(lambda: kept_ids("-b", url, "failed", "list") == [*ids[-4:], failed])


def reader_of_the_last_release():
    """It holds tasks without the lock, so the command has to wait for it."""
    ids = keep(numbered(3))
    with app.connection() as connection:
        held = []
        connection.default_channel.basic_consume(STORE, callback=held.append)
        while len(held) < len(ids):
            connection.drain_events(timeout=60)
        reader = subprocess.Popen([*CELERIAC, "failed", "list", "-j"], stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        assert b"Waiting for" in reader.stderr.readline()
    assert [task["id"] for task in json.loads(reader.communicate(timeout=60)[0])] == ids


def full_redis():
    keep(numbered(1000))
    server = redis.Redis.from_url(app.conf.broker_url)
    server.config_set("maxmemory", 1)
    assert len(kept_ids("failed", "list")) == 1000
    assert celeriac("failed", "delete", "--all") == "Deleted 1,000 tasks.\n"
    assert server.llen(STORE) == 0


def fill_store():
    keep(numbered(300))


def empty_store():
    assert kept_ids("failed", "list") == numbered(300)
    assert celeriac("failed", "delete", "--all") == "Deleted 300 tasks.\n"


def stopped_monitor():
    """A policy limits all queues to five messages, rejects further ones, and names the exchange `dead`."""
    Monitor().kill()
    [name] = sqlite3.connect("celeriac-monitor.db").execute("SELECT id FROM monitor").fetchone()
    with app.connection(transport_options={"confirm_publish": True}) as connection:
        channel = connection.default_channel
        channel.exchange_declare("dead", "fanout", auto_delete=False)
        channel.queue_declare("dead", durable=True, auto_delete=False)
        channel.queue_bind("dead", "dead")

        def send_events():
            for _ in range(20):
                connection.Producer().publish(event("worker-heartbeat"), exchange="celeryev", routing_key="worker.x")

        send_events()
        assert depth("dead") == 0

        # The queue of 0.6.0 has an event that the current one lacks.
        former, limits = f"celeryev.monitor.{name}.2", {"x-max-length-bytes": 32 << 20, "x-queue-type": "classic"}
        channel.queue_declare(former, durable=True, auto_delete=False, arguments=limits)
        channel.queue_bind(former, "celeryev", "#")
        connection.Producer().publish(event("task-succeeded", uuid="meanwhile"), routing_key=former)
        monitor = Monitor()
        monitor.wait_for_state("meanwhile", "SUCCESS")
        monitor.kill()
        send_events()


if __name__ == "__main__":
    globals()[sys.argv[1]]()
