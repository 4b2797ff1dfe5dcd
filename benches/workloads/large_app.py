"""A large Django project: 600 models, each with a form, an admin class, 40 functions and a task.

As a program, `create` fills the database, `pages COUNT` sends tasks of 60 kinds, and `collect COUNT` and `export COUNT`
send one task for each of so many children.
"""

import gc
import os
import random
import sqlite3
import sys
import time
from typing import Any

import django
from celery import Celery
from django.conf import settings
from tally import count

MODELS, FUNCTIONS, ROWS = 600, 40, 5000
#: The length of each column's text.
COLUMNS = {f"text{index}": 800 if index % 2 else 30 for index in range(12)}
FUNCTION = """
def rule{0}(value, choices=({0}, "other")):
    "The rule number {0}."
    return [(choice, value, "label{0}") for choice in choices]
"""
CACHE: dict[str, Any] = {}

app = Celery("large_app")
app.config_from_object("django.conf:settings", namespace="CELERY")


def add_feature(index: int, site: Any) -> None:
    from django.db.models import CharField, Model
    from django.forms import modelform_factory

    class Meta:
        app_label, db_table, managed = "auth", "records", False

    columns = {name: CharField(max_length=1000, help_text=f"The {name} of record {index}") for name in COLUMNS}
    record: Any = type(f"Record{index}", (Model,), dict(columns, Meta=Meta, __module__=__name__))
    form = modelform_factory(record, exclude=())
    site.register(record)
    rules: dict[str, Any] = {}
    exec("".join(map(FUNCTION.format, range(FUNCTIONS))), rules)

    @app.task(name=f"page{index}")
    def page(size: int) -> int:
        records = list(record.objects.filter(text0__startswith="a").order_by("pk")[:size])
        for rule in range(10):
            rules[f"rule{rule}"](size)
        if size == ROWS:
            CACHE["newest"] = records[-1].text11
        html = str(form(instance=records[0])["text0"])
        count()
        return len(html)


@app.task(name="collect")
def collect(tally: int) -> None:
    """The full collection that each child has sooner or later."""
    gc.collect()
    count()
    occupy_child(tally)


@app.task(name="export")
def export(tally: int) -> None:
    app.tasks["page0"](ROWS)
    occupy_child(tally)


def occupy_child(tally: int) -> None:
    while os.stat(os.environ["TALLY"]).st_size < tally:
        time.sleep(0.1)


def create_database() -> None:
    with sqlite3.connect(settings.DATABASES["default"]["NAME"]) as database:
        database.execute(f"CREATE TABLE records (id INTEGER PRIMARY KEY, {', '.join(COLUMNS)})")
        rows = ([key, *("a" * length for length in COLUMNS.values())] for key in range(ROWS))
        database.executemany(f"INSERT INTO records VALUES (?{', ?' * len(COLUMNS)})", rows)


def send(kind: str, tasks: int) -> None:
    app.backend.on_task_call = lambda *_: None  # or this client would subscribe to every result
    dice, tally = random.Random(0), os.stat(os.environ["TALLY"]).st_size + tasks
    for _ in range(tasks):
        if kind == "pages":
            app.send_task(f"page{dice.randrange(0, MODELS, 10)}", [20])
        else:
            app.send_task(kind, [tally])


def load_project() -> None:
    django.setup()
    from django.contrib.admin import AdminSite

    site = CACHE["site"] = AdminSite()
    for index in range(MODELS):
        add_feature(index, site)


if __name__ != "__main__":
    load_project()
elif sys.argv[1] == "create":
    create_database()
else:
    send(sys.argv[1], int(sys.argv[2]))
