"""django-tenants with tenant-schemas-celery, and the checks of what the tasks have seen."""

import asyncio
import os
import threading
import time
from pathlib import Path
from urllib.parse import urlparse

import django
from asgiref.sync import sync_to_async
from django.db import connection

URL = urlparse(os.environ["DATABASE"])
DATABASES = {
    "default": {
        "ENGINE": "django_tenants.postgresql_backend",
        "NAME": URL.path[1:],
        "USER": URL.username,
        "PASSWORD": URL.password,
        "HOST": URL.hostname,
        "PORT": URL.port,
    }
}
DATABASE_ROUTERS = ["django_tenants.routers.TenantSyncRouter"]
SHARED_APPS = INSTALLED_APPS = ["django_tenants", "django.contrib.contenttypes", "shops"]
TENANT_APPS = ["django.contrib.contenttypes"]
TENANT_MODEL = TENANT_DOMAIN_MODEL = "shops.Shop"
os.environ.update(DJANGO_SETTINGS_MODULE="proj", CELERY_SKIP_CHECKS="1")
django.setup()

from django_tenants.utils import schema_context  # noqa: E402
from shops.models import Shop  # noqa: E402
from tenant_schemas_celery.app import CeleryApp  # noqa: E402
from tenant_schemas_celery.task import TenantTask  # noqa: E402

app = CeleryApp("proj")
app.conf.update(task_tenant_cache_seconds=600, celeriac_django_connections=4)
LOCAL = threading.local()
SHOPS = [f"shop{number}" for number in range(3)]


def query(text):
    with connection.cursor() as cursor:
        cursor.execute(text)
        return cursor.fetchone()[0]


def note(name, text):
    with open(f"{name}.notes", "a") as notes:
        print(text, file=notes)


async def gate(name):
    note(name, "waiting")
    while not Path(f"{name}.open").exists():
        await asyncio.sleep(0.02)


class Noting(TenantTask):
    def on_failure(self, *_):
        note("failed", query("SELECT name FROM owner"))


@app.task
async def owner(waits_for=None):
    first = await sync_to_async(query)("SELECT name FROM owner")
    await sync_to_async(setattr)(LOCAL, "owner", first)
    if waits_for:
        await gate(waits_for)
    assert await sync_to_async(getattr)(LOCAL, "owner") == first
    return [first, await sync_to_async(query)("SELECT name FROM owner")]


@app.task
async def keeps_setting(value):
    await sync_to_async(query)(f"SELECT set_config('shop.value', '{value}', false)")
    await gate("settings")
    return await sync_to_async(query)("SELECT current_setting('shop.value')")


@app.task(base=Noting, soft_time_limit=1)
async def stuck():
    await sync_to_async(query)("SELECT pg_sleep(600)")


def create():
    with connection.schema_editor() as editor:
        editor.create_model(Shop)
        editor.execute("CREATE TABLE owner AS SELECT 'public' AS name")
        for name in SHOPS:
            editor.execute(f"CREATE SCHEMA {name}; CREATE TABLE {name}.owner AS SELECT '{name}' AS name")
    Shop.objects.bulk_create(Shop(schema_name=name) for name in SHOPS)


def send(task, shop, *args):
    with schema_context(shop):
        return task.delay(*args)


def wait_for_notes(name, count):
    deadline = time.monotonic() + 60
    while not Path(f"{name}.notes").exists() or len(Path(f"{name}.notes").read_text().split()) < count:
        assert time.monotonic() < deadline, name
        time.sleep(0.02)


def check_tenants():
    for shop in SHOPS * 2:
        assert send(owner, shop).get() == [shop, shop]
    assert type(send(stuck, "shop1").get(propagate=False)).__name__ == "SoftTimeLimitExceeded"
    wait_for_notes("failed", 1)
    assert Path("failed.notes").read_text() == "shop1\n"
    assert send(owner, "shop2").get() == ["shop2", "shop2"]
    query("SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE query = 'SELECT pg_sleep(600)'")


def check_crowd():
    others = "SELECT count(*) - 1 FROM pg_stat_activity WHERE datname = current_database()"
    results = [send(owner, shop, "crowd") for shop in SHOPS * 10]
    wait_for_notes("crowd", 30)
    deadline = time.monotonic() + 60
    while query(others) > 4:  # PostgreSQL ends a closed one a moment later
        assert time.monotonic() < deadline
    Path("crowd.open").touch()
    assert [result.get() for result in results] == [[shop, shop] for shop in SHOPS * 10]

    results = [send(keeps_setting, "shop0", number) for number in range(6)]
    wait_for_notes("settings", 5)
    Path("settings.open").touch()
    assert [result.get() for result in results] == list("012345")
