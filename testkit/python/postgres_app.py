"""A Celery app with its results in PostgreSQL, by django-celery-results, Celery's database backend or celeriac's.

BACKEND is the URL that a Rust program would use: `django-db+postgresql://`, `db+postgresql://` or `postgresql://`.
"""

from __future__ import annotations

import os
from importlib import import_module
from typing import Any
from urllib.parse import urlsplit

from celery import Celery

backend = os.environ["BACKEND"].replace("db+postgresql:", "db+postgresql+psycopg:")
urlpatterns: list[Any] = []


def configure_django() -> None:
    import django
    from django.conf import settings

    url = urlsplit(backend)
    database = {"NAME": url.path[1:], "USER": url.username, "PASSWORD": url.password}
    database.update(ENGINE="django.db.backends.postgresql", HOST=url.hostname, PORT=str(url.port))
    contrib = ["admin", "auth", "contenttypes", "messages"]
    settings.configure(
        DATABASES={"default": database},
        INSTALLED_APPS=[*(f"django.contrib.{name}" for name in contrib), "django_celery_results"],
        TEMPLATES=[{"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True}],
        ROOT_URLCONF=__name__,
        SECRET_KEY="test",
        STATIC_URL="/static/",
        USE_TZ=True,
    )
    django.setup()


def migrate() -> None:
    from django.core.management import call_command

    call_command("migrate", verbosity=0)


if backend.startswith("django-db"):
    configure_django()
    backend = "django-db"
elif backend.startswith("postgresql"):
    import_module("celeriac.postgres")

app = Celery("postgres_app", broker=os.environ.get("BROKER", "memory://"), backend=backend)
app.conf.update(result_extended=True, result_chord_retry_interval=0.1)


@app.task(name="add")
def add(x: int, y: int) -> int:
    return x + y


@app.task(name="total")
def total(numbers: list[int]) -> int:
    return sum(numbers)
