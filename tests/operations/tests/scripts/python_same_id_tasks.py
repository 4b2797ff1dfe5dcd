import pathlib
import time

from celery.exceptions import Reject
from kombu import Queue

app.conf.task_queues = [
    Queue("celery", queue_arguments={"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"})
]


def note(text):
    with open("ran", "a+") as file:
        file.write(text + " ")
        file.seek(0)
        return len(file.read().split())


@app.task(acks_late=True)
def book():
    note("book")
    while not os.path.exists("go"):
        time.sleep(0.01)


@app.task
def stay():
    pathlib.Path("stays").write_text("yes")
    while not os.path.exists("leave"):
        time.sleep(0.01)


@app.task
def release():
    note("release")


@app.task(acks_late=True)
def flaky():
    if (run := note("flaky")) < 3:
        raise Reject("not now", requeue=run == 1)


def replay():
    with app.connection() as connection:
        channel = connection.default_channel
        Queue("dead")(channel).declare()
        flaky.delay()
        end = time.monotonic() + 60
        while not (message := channel.basic_get("dead", no_ack=True)):
            assert time.monotonic() < end, "nothing was dead-lettered"
            time.sleep(0.01)
        channel.basic_publish(message, routing_key="celery")
