"""django-multitenant, django-crum and django-pghistory, which keep their values in a `threading.local`."""

import asyncio
import os
import threading
import time
from pathlib import Path
from urllib.parse import urlparse

import django
from asgiref.sync import async_to_sync, sync_to_async
from celery import Celery, Task
from django.core.management import call_command
from django.db import connection

URL = urlparse(os.environ["DATABASE"])
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": URL.path[1:],
        "USER": URL.username,
        "PASSWORD": URL.password,
        "HOST": URL.hostname,
        "PORT": URL.port,
    }
}
INSTALLED_APPS = ["pghistory", "pgtrigger", "shops"]
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
os.environ.update(DJANGO_SETTINGS_MODULE="proj", CELERY_SKIP_CHECKS="1")
django.setup()

import crum  # noqa: E402
import pghistory  # noqa: E402
import pgtrigger  # noqa: E402
from django_multitenant.utils import set_current_tenant, unset_current_tenant  # noqa: E402
from shops.models import Order, OrderEvent, Shop  # noqa: E402

app = Celery("proj")
app.conf.update(celeriac_awaited_by="worker", celeriac_django_connections=2)
SHOPS = [1, 2, 3]


class InShop(Task):
    typing = False

    def __call__(self, shop, *args):
        set_current_tenant(Shop(shop))
        try:
            with crum.impersonate(f"user{shop}"), pghistory.context(shop=shop):
                return super().__call__(*args)
        finally:
            unset_current_tenant()


def visible():
    return sorted(set(Order.objects.values_list("shop_id", flat=True)))


def query(text):
    with connection.cursor() as cursor:
        cursor.execute(text)
        return cursor.fetchone()[0]


def note(name, text):
    with open(f"{name}.notes", "a") as notes:
        print(text, file=notes)


@app.task(base=InShop)
async def orders():
    order = Order()
    await order.asave()
    event = await OrderEvent.objects.select_related("pgh_context").aget(pgh_obj=order.id)
    return [await sync_to_async(visible)(), event.author, event.pgh_context.metadata]


@app.task(base=InShop)
async def builds_beside_a_function():
    async def build():
        try:
            await asyncio.sleep(0.001)
            return Order.objects.values_list("shop_id", flat=True).distinct()
        finally:
            built.set()

    built = threading.Event()
    _, queryset = await asyncio.gather(sync_to_async(built.wait)(), build())
    return [shop async for shop in queryset]


@app.task(base=InShop)
def bridged():
    return async_to_sync(sync_to_async(visible))()


@app.task(base=InShop, shares_thread=True)
async def sharing():
    return await sync_to_async(visible)()


@app.task(base=InShop)
async def stuck(name):
    try:
        await sync_to_async(lambda: (note(name, "waiting"), query("SELECT pg_sleep(600)")))()
    finally:
        note(name, await sync_to_async(visible)())


def create():
    call_command("migrate", run_syncdb=True, verbosity=0)
    pgtrigger.install()
    for shop in SHOPS:
        Order.objects.create(shop=Shop.objects.create(id=shop))


def notes(name, count):
    deadline, path = time.monotonic() + 60, Path(f"{name}.notes")
    while not path.exists() or len(lines := path.read_text().splitlines()) < count:
        assert time.monotonic() < deadline, name
        time.sleep(0.02)
    return lines


def check_tenants(pool):
    results = [(shop, orders.delay(shop)) for shop in SHOPS * 4]
    for shop, result in results:
        assert result.get(60) == [[shop], f"user{shop}", {"shop": shop}], result.result
    assert bridged.delay(1).get(60) == [1]
    assert builds_beside_a_function.delay(2).get(60) == [2]
    assert sharing.delay(3).get(60) == [3]


def check_interruptions(pool):
    def outcome(name, **limits):
        return type(stuck.apply_async([2, f"{pool}-{name}"], **limits).get(60, propagate=False)).__name__

    assert outcome("soft", soft_time_limit=3) == "SoftTimeLimitExceeded"
    assert notes(f"{pool}-soft", 2)[1] == "[2]"
    assert outcome("hard", time_limit=3) == "TimeLimitExceeded"
    result = stuck.delay(3, f"{pool}-revoked")
    notes(f"{pool}-revoked", 1)
    result.revoke(terminate=True)
    assert notes(f"{pool}-revoked", 2)[1] == "[3]"
    assert orders.delay(1).get(60)[0] == [1]
