"""The pages state what is true, and an action reports what has happened. The argument names a scenario."""

import json
import re
import signal
import sys
import time
from pathlib import Path

from celery import chain, chord, uuid
from playwright.sync_api import expect
from proj import add, app, hold, invoice, mail, ran, remind, report, total
from rig import CELERIAC, CELERY, Monitor, Process, celeriac, until, worker
from tab import PHONE, audit, confirm, follow, go, listed, log_in, notice, page, press, problems, row, search

HOLDS_COUNTDOWNS = app.conf.broker_url.startswith("postgresql")
monitor = log_in(Monitor())


def server(command):
    """Has the test `freeze`, `thaw` or `restart` the broker."""
    Path(command).touch()
    until(lambda: not Path(command).exists())


def online(*workers):
    until(lambda: sum(monitor.api("workers?status=1").values()) == len(workers))
    return workers


def running(name):
    task = hold.delay(name)
    monitor.wait_for_state(task.id, "STARTED")
    return task


def expect_state(task, state):
    go(f"task/{task.id}")
    expect(page.locator("h1 .state")).to_have_text(state)


def steps():
    return page.locator("#workflow li .state")


def hung_broker():
    online(worker("a@h"), worker("b@h"))
    task = running("done")
    report.apply_async(["later"], countdown=3600)
    go("cluster")
    server("freeze")
    end = time.monotonic() + 22  # twice the time after which a silent worker is lost
    expect(page.locator("#trouble")).to_contain_text("Events are not arriving")
    expect(page.locator("tbody .state")).to_have_text(["unknown"] * 2)
    audit("hung-cluster")
    while time.monotonic() < end:
        assert "lost" not in page.locator("tbody").inner_text() and monitor.state(task.id) == "STARTED"
        time.sleep(0.5)
    server("thaw")
    expect(page.locator("#trouble")).to_have_count(0)
    expect(page.locator("tbody .state")).to_have_text(["online"] * 2)
    if HOLDS_COUNTDOWNS:
        go("queues")
        expect(row("celery").locator("[data-label=Scheduled]")).to_have_text("1", timeout=20_000)
    expect_state(task, "started")
    Path("done").touch()
    expect(page.locator("#attempts .state")).to_have_text(["succeeded"])
    go("cluster")
    expect(page.locator("#changes .state")).to_have_text(["joined"] * 2)


def workflow():
    online(worker("a@h"), worker("b@h"))
    parts = [add.s(1, 2).set(task_id=uuid()), hold.si("part").set(task_id=uuid()), add.s(3, 4)]
    last = chain(chord(parts, report.si("body")), add.si(5, 6)).delay()
    go(f"task/{parts[0].id}")
    expect(page.locator("#standing")).to_contain_text("It waits at video.encode (started)")
    expect(page.locator("#workflow li").first).to_contain_text("1 started, 2 succeeded")
    expect(page.locator("#workflow li:has(.upcoming)")).to_contain_text(["reports.build", "math.add"])
    audit("workflow-waits")
    Path("part").touch()
    monitor.wait_for_state(last.id, "SUCCESS")
    follow("reports.build", "#workflow")
    expect(page.locator("h1")).to_contain_text("reports.build")
    follow("video.encode", "#workflow")
    follow("Workflow", "#workflow")
    expect(page.locator("#standing")).to_have_text("All its known steps have ended.")
    audit("workflow")
    follow("group", "#workflow")
    assert len(listed()) == 3 and {parts[0].id, parts[1].id} < listed()

    body = chord([add.s(1, 2), mail.s("ada")], total.s()).delay()
    go(f"task/{body.id}")
    expect(page.locator("#standing")).to_have_text("It has failed at mail.send.")
    expect(page.locator("#workflow li:has-text('math.total') .state")).to_have_text(re.compile("not run|failed"))


def missed_resume():
    frozen = online(worker("own@h"), worker("celery@h", program=CELERY), worker("awake@h"))[:2]
    go("queues")
    expect(row("celery").locator("[data-label=Consumers]")).to_have_text("3")
    press("Pause celery")
    notice("Paused celery on 3 workers")
    for process in frozen:
        process.signal(signal.SIGSTOP)
    # The commands that wait for them are lost with their connections.
    server("restart")
    until(lambda: monitor.api("workers?status=1") == {"own@h": False, "celery@h": False, "awake@h": True})
    go("queues")
    press("Resume celery")
    notice("Resumed celery on 1 worker. 2 workers did not answer, and will be told again.")
    monitor.kill()
    server("restart")
    log_in(Monitor())
    for process in frozen:
        process.signal(signal.SIGCONT)
    go("queues")
    expect(row("celery").locator("[data-label=Consumers]")).to_have_text("3")
    answers = app.control.inspect(timeout=30, limit=3).active_queues()
    assert [len(queues) for queues in answers.values()] == [1, 1, 1], answers
    expect(row("celery").locator(".paused")).to_have_count(0)


def revoke_of_running_task():
    online(worker("a@h"))
    task = running("done")
    go(f"task/{task.id}")
    press("Revoke")
    confirm("Revoke 1 task?", "Revoke 1 task")
    notice("does not stop 1 running task. It goes on.")
    assert "Revoked" not in page.locator("#notice").inner_text()
    expect(page.locator("#revoked")).to_contain_text("It goes on")
    audit("revoked-but-running")
    Path("done").touch()
    expect(page.locator("h1 .state")).to_have_text("succeeded")


def revoke_of_countdown():
    online(worker("a@h", "--prefetch-multiplier=1"))
    task, by_app = (report.apply_async([name], countdown=3600) for name in ("never", "neither"))
    for name in ("one", "two"):
        running(name)
    expect_state(task, "scheduled")
    press("Revoke")
    confirm("Revoke 1 task?", "Revoke 1 task")
    notice("Revoked 1 task.")
    assert page.locator("h1 .state").inner_text() == "revoked"
    expect(page.locator("main button")).to_have_count(0)
    go("tasks?q=state:scheduled")
    assert task.id not in listed()
    by_app.revoke()
    expect_state(by_app, "revoked")


def purge():
    tasks = [report.delay("now"), report.apply_async(["later"], countdown=3600)]
    expect_state(tasks[1], "scheduled")
    go("queue/celery")
    press("Purge celery")
    confirm("Delete 2 messages from celery?", "Purge")
    notice("Deleted 2 messages")
    assert page.locator("#next tbody tr, #scheduled tbody tr").count() == 0
    go("tasks?q=state:deleted")
    assert listed() == {task.id for task in tasks}
    expect_state(tasks[1], "deleted")
    if not HOLDS_COUNTDOWNS:
        online(worker("a@h"))
        held = report.apply_async(["held"], countdown=3600)
        monitor.wait_for_state(held.id, "RECEIVED")
        assert "Workers hold 1 scheduled task" in monitor.act("purge", target="celery")
        expect_state(held, "scheduled")


def dead_scheduler():
    beat = Process([*CELERIAC, "-A", "proj", "beat"])
    go("schedule")
    expect(page.locator("#scheduler")).to_contain_text("a scheduler was alive")
    audit("schedule-alive")
    beat.kill()
    press("Run now nightly-report")
    confirm("Run nightly-report now?", "Run now")
    notice("no scheduler has sent it")
    assert not any(entry["requested_task_id"] for entry in json.loads(celeriac("schedule", "list", "-j")))
    expect(page.locator("#scheduler")).to_have_text("no scheduler is alive")
    expect(page.get_by_role("button", name="Run now nightly-report")).to_be_disabled()


def many_countdowns():
    online(worker("a@h"))
    retry = remind.delay().id
    ids = {retry, *(report.apply_async([hours], countdown=3600 * hours).id for hours in range(2, 30))}
    until(lambda: monitor.state(retry) in ("RETRY", "RECEIVED") and "orders.remind" in monitor.page("queue/celery"))
    go("queue/celery")
    rows = page.locator("#scheduled tbody tr")
    expect(rows.first).to_contain_text("orders.remind")
    expect(rows).to_have_count(20)
    first = listed()
    follow("Next", "#scheduled")
    expect(rows).to_have_count(9)
    assert ids <= first | listed(), ids - first - listed()
    audit("scheduled")
    follow("Previous", "#scheduled")
    expect(rows).to_have_count(20)
    go("tasks?q=state:scheduled")
    assert retry in listed()


def queue_in_outage():
    report.delay("now")
    report.apply_async(["later"], countdown=3600)
    go("queue/celery")
    expect(page.locator("#scheduled tbody tr")).to_have_count(1)
    server("freeze")
    expect(page.locator("#trouble")).to_be_visible()
    expect(page.locator("#figures dd").first).to_have_text("–")
    expect(page.locator("#oldest")).to_have_text("unknown")
    assert "later" not in page.locator("#next").inner_text()
    audit("hung-queue")
    go("")
    expect(page.locator(".tile:has-text('Queued now') strong")).to_have_text("unknown")
    expect(page.locator(".findings")).to_contain_text("cannot hear the broker")
    audit("hung-overview")
    server("thaw")
    expect(page.locator(".tile:has-text('Queued now') strong")).to_have_text("1" if HOLDS_COUNTDOWNS else "2")


def crashed_broker():
    online(worker("a@h"))
    monitor.wait_for_state(add.delay(1, 2).id, "SUCCESS")
    # The worker's count of tasks rises while their events are lost.
    monitor.signal(signal.SIGSTOP)
    for _ in range(5):
        add.delay(1, 2).get(timeout=60)
    server("restart")
    monitor.signal(signal.SIGCONT)
    until(lambda: monitor.log().count("Connected to") > 1)
    seen = monitor.metric("celeriac_monitor_events_total")
    go("")
    while monitor.metric("celeriac_monitor_events_total") < seen + 4:
        assert "sends no task events" not in monitor.page("")
        time.sleep(0.2)
    expect(page.locator(".findings .error, .findings .warning")).to_have_count(0)


def arguments():
    online(worker("a@h"))
    calls = [invoice.delay(42), invoice.delay(customer_id=42, order_id=77), invoice.delay(142, 42), invoice.delay(420)]
    calls.append(invoice.apply_async([7], task_id="a-42-b"))
    until(lambda: all(monitor.state(call.id) == "SUCCESS" for call in calls))
    go("tasks")
    for text, found in [
        ("customer_id=42", [0, 1]),
        ("order_id=77", [1]),
        ("order_id=42", [2]),
        ("args:42", [0, 1, 2]),
        ("42", [0, 1, 2]),
        ("state:lost", []),
    ]:
        search(text)
        assert listed() == {calls[index].id for index in found} and not page.locator("#filter-error").count(), text


def tasks_without_monitor():
    online(worker("a@h"))
    monitor.kill()
    calls = [add.delay(number, 1000) for number in range(20)]
    until(lambda: all(call.ready() for call in calls))
    log_in(Monitor())
    go("tasks")
    if app.conf.broker_url.startswith("redis"):
        expect(page.locator("#gap")).to_contain_text("found only by its id")
        search(calls[7].id)
        assert listed() == {calls[7].id}
    else:
        expect(page.locator("tbody .succeeded")).to_have_count(20)
    expect_state(calls[7], "succeeded")
    expect(page.locator("#result")).to_contain_text("1007")
    audit("from-the-store")


def show_task():
    online(worker("a@h"))
    failed, later = mail.delay("ada"), report.apply_async(["later"], countdown=3600)
    monitor.wait_for_state(failed.id, "FAILURE")
    Path("elsewhere").mkdir()
    for has_history in (True, False):
        if not has_history:
            Path("celeriac-monitor.db").rename("elsewhere/history.db")
        shown = celeriac("-A", "proj", "show", "task", failed.id)
        assert re.search("exception +ConnectionError.*refuses ada", shown) and "in mail" in shown, shown
        shown = celeriac("-A", "proj", "show", "task", later.id)
        assert re.search(r"name +reports.build\nstate +scheduled\ndue +20\d\d-", shown), shown


def double_click():
    online(worker("a@h"))
    failed = mail.delay("ada")
    monitor.wait_for_state(failed.id, "FAILURE")
    Path("healed").touch()
    go(f"task/{failed.id}")
    press("Retry")
    expect(page.locator(".dialog")).to_contain_text("mail.send ('ada',)")
    audit("question")
    question = page.url.removeprefix(monitor.url)
    page.get_by_role("button", name="Retry 1 task").dblclick()
    notice("Sent 1 task again")
    # A browser without scripts sends the form twice.
    assert "Sent 1 task again" in monitor.request(question, {})[1] and "Sent 1 task again" in monitor.page(question)
    expect(steps()).to_have_text(["failed", "succeeded"])
    assert ran("mail") == [["ada"]]


def failures_on_a_phone():
    online(worker("a@h"))
    monitor.wait_for_state(mail.delay("ada@example.org").id, "FAILURE")
    page.set_viewport_size(PHONE)
    go("tasks?q=state:failed")
    shown = page.get_by_text("('ada@example.org',)", exact=True)
    assert shown.evaluate("line => line.scrollWidth <= line.clientWidth")
    expect(page.locator("tbody")).to_contain_text("ConnectionError")
    audit("failed-tasks")


def bad_address():
    for path in ("tasks?before=x", "queue/celery?next=-1", "cluster?page=99999999", "task/%ff"):
        assert page.goto(monitor.url + path).status == 400
        expect(page.locator("h1")).to_have_text("Bad Request")
        expect(page.locator("header nav")).to_be_visible()
    audit("bad-request")


def task_that_waits_in_a_worker():
    worker("a@h", events=False)
    for _ in range(2):
        hold.delay("done")
    task = add.delay(1, 2)
    until(lambda: "This task has not started" in monitor.page(f"task/{task.id}"))
    go(f"task/{task.id}")
    expect(page.locator("h1")).to_have_text("This task has not started")
    Path("done").touch()
    expect(page.locator("h1 .state")).to_have_text("succeeded")


def log_of_each_attempt():
    online(worker("a@h"))
    task = app.send_task("talk.thrice")
    go(f"task/{task.id}")
    logs = page.locator("#attempts .log")
    expect(logs).to_contain_text([f"attempt {number} <b>x</b> \\u{{1b}}[2J" for number in range(3)])
    assert not page.locator("#attempts b").count() and "attempt 1" not in logs.first.inner_text()
    Path("speak").touch()
    expect(logs.last).to_contain_text("a new line", timeout=3000)
    expect(page.locator("h1 .state")).to_have_text("started")
    audit("log")
    Path("end").touch()
    expect(logs.last).to_contain_text("lines left out")
    expect(logs.last.locator("li").last).to_contain_text("row 1999")
    audit("long-log")


globals()[sys.argv[1]]()
assert not problems, problems
