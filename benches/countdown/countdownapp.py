"""The app of `cargo xtask bench countdown`. Each task sends its number to the port in `REPORT`."""

import os
import socket

from celery import Celery

app = Celery("countdownapp")
app.conf.task_ignore_result = True

listener = "127.0.0.1", int(os.environ["REPORT"])
datagrams = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)


@app.task(name="tasks.ping")
def ping(number: int, _padding: str = "") -> None:
    datagrams.sendto(str(number).encode(), listener)
