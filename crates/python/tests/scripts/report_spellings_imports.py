import functools
import sys
from datetime import timedelta
from decimal import Decimal
from math import inf
from pathlib import Path

from celery import Celery
from celery.worker.control import Panel, control_command
from kombu import Exchange, Queue

app = Celery("proj", broker="amqp://one")


@app.task
def add(x, y):
    return x + y
