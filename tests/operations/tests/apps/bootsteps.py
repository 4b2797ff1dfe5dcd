"""Bootsteps of the kinds in Celery's guide. They append what happens to the file `calls`."""

import os
import time
from pathlib import Path

from celery import Celery, bootsteps
from celery.worker import state
from click import Option
from kombu import Consumer, Exchange, Queue, binding

app = Celery("proj")
app.user_options["worker"].add(Option(["--colour"], default="red"))
orders = Queue("orders", Exchange("orders"), "orders")
quorum = Queue("quorum", [binding(Exchange("topics", "topic"), "news.*")], queue_arguments={"x-queue-type": "quorum"})
ranked = Queue("ranked", Exchange("ranked"), "ranked", max_priority=5, message_ttl=600, max_length=9)
inherited = {}
PATIENCE = 100


def note(*words):
    with open("calls", "a") as file:
        file.write(" ".join(map(str, words)) + "\n")


class Configure(bootsteps.Step):
    def __init__(self, worker, colour=None, **_):
        inherited["colour"] = colour


class Liveness(bootsteps.StartStopStep):
    requires = {"celery.worker.components:Timer"}

    def start(self, worker):
        note("Liveness.start")
        self.entry = worker.timer.call_repeatedly(0.05, Path("alive").touch, priority=10)

    def stop(self, worker):
        note("Liveness.stop")
        self.entry.cancel()
        Path("alive").unlink(missing_ok=True)

    def terminate(self, worker):
        note("Liveness.terminate")


class Reader(bootsteps.StartStopStep):
    requires = (Liveness, "celery.worker.components:Pool")

    def start(self, worker):
        note("Reader.start", worker.hostname)
        if worker.hub:
            self.readable, writable = os.pipe()
            os.write(writable, b"piped")
            worker.hub.add_reader(self.readable, lambda: Path(os.read(self.readable, 5).decode()).touch())

    def close(self, worker):
        note("Reader.close")

    def stop(self, worker):
        note("Reader.stop")

    def terminate(self, worker):
        note("Reader.terminate")

    def info(self, worker):
        return {"reader": "reads"}


class Orders(bootsteps.ConsumerStep):
    """Each message names one of its methods."""

    requires = ("celery.worker.consumer:Tasks", "celery.worker.consumer:Gossip")

    def get_consumers(self, channel):
        return [Consumer(channel, queues=[orders], callbacks=[self.handle], accept=["json"])]

    def start(self, c):
        self.c = c
        super().start(c)
        note("Orders.start")

    def stop(self, c):
        note("Orders.stop")
        super().stop(c)

    def shutdown(self, c):
        note("Orders.shutdown")
        super().shutdown(c)

    def handle(self, body, message):
        message.ack()
        getattr(self, body)(self.c)
        Path(body).touch()

    def hello(self, c):
        pass

    def change(self, c):
        c.add_task_queue("extra")
        c.cancel_task_queue("celery")
        c.qos.increment_eventually(3)
        colour.rate_limit = "500/s"
        c.reset_rate_limits()

    def add_queues(self, c):
        c.task_consumer.add_queue(quorum)
        c.add_task_queue(ranked)
        c.add_task_queue("named", queue_arguments={"x-max-priority": 3})
        c.task_consumer.cancel()
        c.task_consumer.consume()

    def look(self, c):
        active = [request.name for request in state.active_requests]
        c.event_dispatcher.send("worker-looked", seen=[active, c.pool.num_processes, c.task_consumer.queues[0].name])

    def watch(self, c):
        c.gossip.on.node_join.add(
            lambda node: note("joined", node.hostname, [one.hostname for one in c.gossip.state.alive_workers()])
        )

    def disconnect(self, c):
        raise ConnectionResetError

    def leave(self, c):
        raise SystemExit(7)


class Plain(bootsteps.Step):
    def create(self, c):
        c.timer.call_after(0.01, note, ["timer"])
        c.gossip.on.node_join.add(lambda node: note("joined", node.hostname))


def use_only_a_plain_step():
    app.steps.update(worker=set(), consumer={Plain})


app.steps["worker"].update([Configure, Liveness, Reader])
app.steps["consumer"].add(Orders)


@app.task
def colour():
    until(Path("look").exists)
    return inherited["colour"]


def until(condition):
    deadline = time.monotonic() + PATIENCE
    while not (found := condition()):
        assert time.monotonic() < deadline, condition
        time.sleep(0.02)
    return found


def send(order):
    with app.producer_or_acquire() as producer:
        producer.publish(order, exchange=orders.exchange, routing_key="orders", declare=[orders], serializer="json")


def do(order):
    send(order)
    until(Path(order).exists)


def ask(command):
    return getattr(app.control.inspect(["w@h"], timeout=PATIENCE), command)()["w@h"]


def use_the_consumer():
    events = Queue("seen", Exchange("celeryev", "topic"), "worker.looked")(app.connection().channel())
    events.declare()
    until(Path("piped").exists)
    do("change")
    result = colour.apply_async(queue="extra")
    until(lambda: ask("active"))
    do("look")
    stats = ask("stats")
    print(result.get(PATIENCE), stats["reader"], stats["prefetch_count"], ask("registered"))
    print(until(lambda: events.get(no_ack=True, accept=["application/json"])).payload["seen"])


def use_added_queues():
    do("add_queues")
    channel = app.connection().channel()
    for queue in (quorum, ranked, Queue("named", max_priority=3)):
        queue(channel).queue_declare()  # the broker refuses other arguments than the queue has
    Path("look").touch()
    result = colour.apply_async(exchange="topics", routing_key="news.today")
    print(result.get(PATIENCE), [one["routing_key"] for queue in ask("active_queues") for one in queue["bindings"]])
