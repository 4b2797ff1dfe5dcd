"""What runs, what waits and what is slow. `python answers.py NAME` runs one scenario."""

import html
import json
import re
import subprocess
import sys
import time
from pathlib import Path

import redis
from proj import add, app, export, fetch, hold, leak, litter, mail, ran, render, report, sign, split, transfer
from rig import CELERIAC, CELERY, DEADLINE, Monitor, Process, celeriac, depth, event, publish_event, run, until, worker


def show(*words):
    return json.loads(celeriac("-A", "proj", "show", *words, "--json"))


def text(monitor, path):
    return " ".join(html.unescape(re.sub("<[^>]*>", " ", monitor.page(path))).split())


def label(monitor, task_id):
    found = re.search('<h1>.*?<span class="state ([^"]*)', monitor.page(f"task/{task_id}"))
    return found and found[1]


def running():
    worker("one@h", "-c", "3")
    worker("py@h", "-Q", "py", program=CELERY)
    ours, theirs = export.delay("end").id, hold.apply_async(["end"], queue="py").id
    until(lambda: len(ran("hold")) == 2)
    answer = show("task", ours)
    assert (answer["state"], answer["worker"], answer["progress"]["percent"]) == ("started", "one@h", 25), answer
    assert "in export: hold(name)" in answer["process"]["stack"][0], answer
    assert "in export: hold(name)" in celeriac("-A", "proj", "show", "task", ours)
    assert "knows the task" in celeriac("-A", "proj", "show", "task", "nothing", code=1)

    monitor = Monitor()
    for task_id in (ours, theirs):
        monitor.wait_for_state(task_id, "STARTED")
    until(lambda: re.search("PROGRESS 25 %.*in export: hold.*in hold", text(monitor, f"task/{ours}")))
    until(lambda: "shows no stacks" in text(monitor, f"task/{theirs}"))
    limited = hold.apply_async(["never"], time_limit=1).id
    until(lambda: re.search("at its time limit .* in hold", text(monitor, f"task/{limited}")))
    assert "in hold" in show("task", limited)["stack_at_time_limit"][0]

    for _ in range(5):
        monitor.wait_for_state(transfer.delay(1).id, "SUCCESS")
    transfer.delay(2)
    until(lambda: re.search("The task stock.transfer has run for .*; it usually takes under", text(monitor, "")))
    assert [task["name"] for task in show("overdue")] == ["stock.transfer"]
    assert "orders.export has run" not in text(monitor, "")
    until(lambda: monitor.metric("celeriac_monitor_overdue_tasks") == 1)


def browsed_queue():
    """Only `task_routes` names the queue, and no event tells of its tasks."""
    ids = [mail.apply_async([f"<b>{number}"]).id for number in range(25)]
    monitor = Monitor()
    until(lambda: monitor.metric('celeriac_monitor_queue_depth{queue="mail"}') == 25)
    until(lambda: re.findall("<b>(\\d+)", text(monitor, "queue/mail")) == [str(number) for number in range(20)])
    answer = show("queue", "mail")
    assert (answer["depth"], [task["id"] for task in answer["next"]], answer["note"]) == (25, ids[:20], None), answer
    assert show("queues")["mail"]["depth"] == 25
    until(lambda: re.search("Oldest task at least", text(monitor, "queue/mail")))
    until(lambda: monitor.metric('celeriac_monitor_queue_oldest_seconds{queue="mail"}'))
    assert_untouched(ids, "mail")


def assert_untouched(ids, queue):
    with app.connection() as connection:
        messages = [connection.default_channel.basic_get(queue, no_ack=True) for _ in ids]
    assert [message.headers["id"] for message in messages] == ids
    assert not any(message.delivery_info.get("redelivered") for message in messages)


def queue_by_events():
    monitor = Monitor()
    until(lambda: publish_event(event("task-succeeded", uuid="first")) or monitor.state("first"))
    start = time.time()
    ids = [report.delay(number).id for number in range(25)]
    monitor.wait_for_state(ids[-1], "PENDING")
    until(lambda: re.search(f"cannot show a message.*{ids[0]}.*{ids[19]}", text(monitor, "queue/celery")))
    answer = show("queue", "celery")
    assert [task["id"] for task in answer["next"]] == ids[:20] and answer["is_oldest_exact"], answer
    assert 0 < answer["oldest_seconds"] < time.time() - start, answer
    assert_untouched(ids, "celery")


def scheduled():
    process = worker("one@h")
    earlier = report.apply_async(["earlier"], countdown=3600).id
    process.wait_for(f"{earlier}\\] received")
    monitor = Monitor()
    until(lambda: label(monitor, earlier) == "scheduled")
    later, due = report.apply_async(["later"], countdown=7200).id, add.delay(1, 2).id
    monitor.wait_for_state(due, "SUCCESS")
    until(lambda: [task["id"] for task in show("queue", "celery")["scheduled"]] == [earlier, later])
    listed = monitor.page("tasks?q=state:scheduled")
    assert earlier in listed and later in listed and due not in listed
    assert "It is due" in text(monitor, f"task/{later}") and later in monitor.page("queue/celery")
    assert "1 task" in monitor.act("revoke", id=later)
    until(lambda: label(monitor, later) == "revoked")
    until(lambda: [task["id"] for task in show("queue", "celery")["scheduled"]] == [earlier])


def uneven():
    """Each busy worker holds six tasks. Only two of them would have gone to the idle one."""
    monitor = Monitor()
    for queue, program in [("ours", CELERIAC), ("theirs", CELERY)]:
        worker(f"{queue}@h", "-c", "1", "--prefetch-multiplier", "10", "-Q", f"{queue},{queue}-only", program=program)
        monitor.wait_for_state(add.apply_async([1, 1], queue=queue).id, "SUCCESS")
        monitor.wait_for_state(hold.apply_async(["end"], queue=queue).id, "STARTED")
        add.apply_async([2, 2], queue=queue)
        report.apply_async(["no other worker"], queue=f"{queue}-only")
        for countdown in (None, None, 1, 3600):
            last = report.apply_async(["waits"], queue=queue, countdown=countdown)
        monitor.wait_for_state(last.id, "RECEIVED")
    worker("idle@h", "-Q", "ours,theirs")

    def warnings():
        pattern = r"(\d+) prefetched tasks? of the queue (\S+) waits? in (\S+) , while idle@h .*? Set (\w+)"
        return re.findall(pattern, text(monitor, ""))

    remedies = ["celeriac_delivery", "worker_prefetch_multiplier"]
    if app.conf.broker_url.startswith("redis"):
        remedies = ["worker_disable_prefetch"] * 2
    until(lambda: warnings() == [("2", "ours", "ours@h", remedies[0]), ("2", "theirs", "theirs@h", remedies[1])])
    Path("end").touch()
    until(lambda: not warnings())


def timing():
    def rows(*options):
        return {row["name"]: row for row in show("timing", *options)}

    monitor = Monitor()
    assert "No task has run" in monitor.page("timing")
    worker("one@h", "-c", "1", "-Q", "celery,mail")
    until(lambda: monitor.api("workers"))
    for _ in range(20):
        leak.delay()
        add.delay(1, 2)
    for arguments in [(1, None)] * 5:
        add.delay(*arguments)
    for _ in range(3):
        render.apply_async([1], queue="mail", timestamp=int(time.time()) - 660)
    until(lambda: sum(row["count"] for row in rows().values()) == 48)
    table = rows()
    slow, leaking, failing = (table[name] for name in ("invoices.render", "cache.warm", "math.add"))
    assert slow["run_p50"] >= 0.9 and slow["wait_p95"] >= 600 and not slow["leaks"], slow
    assert abs(sum(row["share_of_time"] for row in table.values()) - 1) < 1e-6, table
    assert leaking["leaks"] and 140e6 < leaking["memory_growth_bytes"] < 170e6, leaking
    assert (failing["failure_rate"], failing["wait_p50"], failing["leaks"]) == (0.2, None, False), failing
    assert list(rows("--queue", "mail")) == ["invoices.render"]
    for column, first in [("growth", "cache.warm"), ("failures", "math.add"), ("wait-p95", "invoices.render")]:
        assert next(iter(rows("--sort", column))) == first
        assert re.search('data-key="name:([^"]*)', monitor.page(f"timing?sort={column}"))[1] == first
    assert re.search("math.add +25 +20.0 % +unknown", celeriac("show", "timing"))
    until(lambda: "cache.warm makes its processes grow" in text(monitor, ""))
    growth = 'celeriac_monitor_memory_growth_bytes{task="cache.warm"'
    assert growth in monitor.page("metrics"), monitor.page("metrics")
    for number in range(40):
        litter.delay(number % 2)
    until(lambda: rows().get("garbage", {}).get("count") == 40)
    table = rows()
    assert (table["garbage"]["memory_growth_bytes"] or 0) < 50e6, table
    monitor.popen.terminate()
    monitor.popen.wait(60)
    assert rows() == table


def dismissed_and_replaced():
    monitor = Monitor()
    worker("one@h")
    until(lambda: monitor.api("workers"))
    failed = [mail.delay("x").id for _ in range(3)]
    for task_id in failed:
        monitor.wait_for_state(task_id, "FAILURE")
    assert "Set celeriac_keep_failed" in text(monitor, f"task/{failed[0]}")
    assert "1 " in monitor.act("dismiss", id=failed[0])
    until(lambda: "2 tasks in 1 group" in text(monitor, "failures"))
    until(lambda: re.search("failures to retry.* Failed 3 .* Workers online 1 running 0 tasks", text(monitor, "")))
    assert "2 " in monitor.act("dismiss-all", q="state:failed dismissed:no")
    until(lambda: "No failures" in monitor.page("failures") and "failures to retry" not in text(monitor, ""))
    assert all(task_id in monitor.page("tasks?q=state:failed") for task_id in failed)

    replaced = split.delay().id
    until(lambda: depth("nobody") == 1)
    until(lambda: label(monitor, replaced) == "replaced")
    worker("other@h", "-Q", "nobody")
    until(lambda: label(monitor, replaced) == "succeeded")


def lost_and_held_back():
    monitor, first = Monitor(), worker("first@h")
    until(lambda: monitor.api("workers"))
    poison = hold.delay("never").id
    monitor.wait_for_state(poison, "STARTED")
    first.kill()
    until(lambda: label(monitor, poison) == "lost")
    second = worker("second@h")
    until(lambda: len(ran("hold")) == 2)
    second.kill()
    worker("third@h")
    until(lambda: label(monitor, poison) == "held back")
    until(lambda: "video.encode is held back: 2 workers died with it" in text(monitor, ""))


def compared():
    def verdict(code, *words):
        return json.loads(run("show", "compare", "--json", *words, code=code).stdout)

    def play(task, *args, old=0, new=0):
        for call in [task.apply_async(args, queue=queue) for queue in ["old"] * old + ["new"] * new]:
            until(lambda call=call: monitor.state(call.id) in ("SUCCESS", "FAILURE"))

    monitor = Monitor()
    assert verdict(3)["tasks"] == []
    worker("old@h", "-Q", "old", program=CELERY)
    worker("new@h", "-Q", "new", LACKS_KEY="1")
    until(lambda: len(monitor.api("workers")) == 2)
    play(add, 1, 2, old=60, new=56)
    assert verdict(3)["tasks"][0]["finding"] == "too_few_runs"
    play(add, 1, 2, new=1)
    assert verdict(0)["new"]["name"] == celeriac("--version").strip().split(" (")[0]
    play(sign, old=20, new=3)
    assert verdict(4)["tasks"][0]["new"]["own_exceptions"] == ["FileNotFoundError"]
    assert verdict(0, "--new", "old@*")["tasks"][0]["finding"] == "better"
    table = run("-A", "proj", "show", "compare", code=4).stdout
    assert re.search(r"invoices.sign +worse +new +3 +3 \(100.0 %\)", table)
    until(lambda: re.search(r'"Memory" class="number">\d+ MB', monitor.page("cluster?q=new")))
    assert '"Memory" class="number">–' in monitor.page("cluster?q=old")


def canary():
    def compare():
        words = [*CELERIAC, "show", "compare", "--json"]
        ended = subprocess.run(words, capture_output=True, text=True, timeout=DEADLINE)
        found = json.loads(ended.stdout)
        assert ended.returncode == {"not_worse": 0, "undecided": 3, "worse": 4}[found["verdict"]]
        return found

    def doubts(text):
        found = compare()
        return found["verdict"] == "undecided" and text in " ".join([found["reason"], *found["doubts"]])

    def passes():
        for call in [render.delay(0.01) for _ in range(60)]:
            call.get(DEADLINE)
        found = compare()
        return found["verdict"] == "not_worse" and found

    monitor = Monitor()
    worker("old@h", program=CELERY)
    worker("reports@h", "-Q", "reports", program=CELERY)
    new = worker("new@h")
    for call in [report.apply_async(["weekly"], queue="reports") for _ in range(60)]:
        call.get(DEADLINE)
    # The worker of the other queue counts until the monitor has learned its queues.
    found = until(lambda: (found := passes()) and found["old"]["workers"] == 1 and found)
    assert found["queues"] == ["celery"], found
    assert 0 < found["possible_rise"] <= 0.1

    app.control.cancel_consumer("celery", destination=["new@h"], reply=True, timeout=DEADLINE)
    until(lambda: not passes() and (doubts("new@h has finished no task") or doubts("new@h consumes no queue")))
    fetch.delay()
    until(lambda: doubts("pages.fetch has succeeded 1 time without running"))
    assert "pages.fetch has succeeded without running" in text(monitor, "") and not ran("fetch")
    until(lambda: re.search("pages.fetch has succeeded 1 time.*not awaited", text(monitor, "compare")))
    new.kill()
    until(lambda: doubts("new@h is lost"))
    monitor.kill()
    until(lambda: doubts("its monitor has stopped"))


def returned():
    monitor, process = Monitor(), worker("one@h", "-c", "1")
    running, waiting = hold.delay("never").id, add.delay(1, 2).id
    monitor.wait_for_state(running, "STARTED")
    monitor.wait_for_state(waiting, "RECEIVED")
    process.kill()
    until(lambda: label(monitor, running) == "lost")
    assert (label(monitor, waiting), monitor.state(waiting)) == ("returned", "PENDING")
    worker("two@h")
    monitor.wait_for_state(waiting, "SUCCESS")


def periodic_outcomes():
    Path("schedule.py").write_text(
        "from proj import app\n"
        "entry = lambda task, *args: {'task': task, 'schedule': 1, 'args': args}\n"
        "app.conf.beat_schedule = {'sum': entry('math.add', 1, 2), 'typo': entry('math.add', 1, None),"
        " 'digest': entry('mail.send', 'all')}"
    )
    monitor = Monitor()
    worker("one@h")
    Process([*CELERIAC, "-A", "schedule", "beat"])
    for name, outcome in ("sum", "succeeded"), ("typo", "failed"), ("digest", "failed"):
        until(lambda name=name, outcome=outcome: f'"state {outcome}"' in monitor.page(f"schedule?q={name}"))
    until(lambda: "The last run of the periodic task mail.send has failed." in text(monitor, ""))


def own_scheduler():
    Path("own.py").write_text("from celery.beat import Scheduler\nclass Own(Scheduler): pass\n")
    beat, monitor = Process([*CELERIAC, "-A", "proj", "beat", "-S", "own:Own"]), Monitor()
    until(lambda: re.search("a scheduler is alive It was last seen .*Own", text(monitor, "schedule")))
    beat.popen.terminate()
    beat.popen.wait(60)
    server = redis.Redis.from_url(app.conf.broker_url)
    [ledger] = server.keys("*beat.seen.rows")
    [(name, microseconds)] = server.hgetall(ledger).items()
    server.hset(ledger, name, int(microseconds) - 90_000_000)
    until(lambda: "no scheduler is alive" in text(monitor, "schedule"))


if __name__ == "__main__":
    globals()[sys.argv[1]]()
