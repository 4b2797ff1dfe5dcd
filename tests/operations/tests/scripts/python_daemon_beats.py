import time

from celery.beat import PersistentScheduler
from celery.signals import beat_embedded_init

app.conf.beat_schedule = {"often": {"task": "proj.add", "schedule": 0.2, "args": (4, 4)}}


class Mine(PersistentScheduler):
    pass


@beat_embedded_init.connect
def begun(sender, **_):
    with open("beats", "a") as file:
        print(os.getpid(), type(sender.scheduler).__name__, file=file)


@app.task
def wait():
    open("waits", "w").close()
    while not os.path.exists("go"):
        time.sleep(0.01)
