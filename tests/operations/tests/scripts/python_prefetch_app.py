import os
import time

from celery import Celery
from kombu import Queue

app = Celery("proj", broker=os.environ["BROKER"])
app.conf.task_ignore_result = True


@app.task(bind=True)
def step(self, number=None, wait=False):
    if number is not None:
        with open("ran", "a") as file:
            print(number, int(self.request.delivery_info["redelivered"]), file=file)
    while wait and not os.path.exists("go"):
        time.sleep(0.01)
