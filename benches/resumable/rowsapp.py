"""A loop over a queryset beside Django's `iterator()`. As a program, it fills the table and prints the figures."""

from __future__ import annotations

import resource
import sys
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import django
from celery import Celery
from django.conf import settings
from django.db import connection, models
from psycopg.conninfo import conninfo_to_dict

if __name__ != "__main__":
    from celeriac import each

app = Celery("rowsapp")
if options := conninfo_to_dict(Path("database-url").read_text()):
    database = {"ENGINE": "django.db.backends.postgresql", "NAME": options["dbname"], "OPTIONS": options}
else:
    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": "rows.db"}
settings.configure(DATABASES={"default": database}, USE_TZ=True)
django.setup()


class Order(models.Model):
    customer = models.CharField(max_length=40)
    total = models.DecimalField(max_digits=10, decimal_places=2)
    created = models.DateTimeField(db_index=True)

    class Meta:
        app_label = "shop"


@app.task(name="compare", resumable=True)
def compare(count: int) -> list[float]:
    def seconds(orders: Iterable[Any]) -> float:
        since, total = time.perf_counter(), 0
        for order in orders:
            total += order.id
        assert total == count * (count + 1) // 2
        return time.perf_counter() - since

    plain, ratios = [], []
    for name, orders in (("all", Order.objects.all()), ("newest", Order.objects.order_by("-created"))):
        plain.append(seconds(orders.iterator()))
        ratios.append(seconds(each(name, orders)) / plain[-1])
    return [plain[0], *ratios, resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024]


def fill(count: int) -> None:
    created = "to_timestamp(n / 3)" if options else "datetime(n / 3, 'unixepoch')"
    with connection.schema_editor() as editor:
        editor.create_model(Order)
        editor.execute(
            f"WITH RECURSIVE numbers(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < {count}) "
            f"INSERT INTO shop_order SELECT n, 'customer ' || n, n / 100.0, {created} FROM numbers"
        )
    connection.cursor().execute("VACUUM ANALYZE" if options else "ANALYZE")


if __name__ == "__main__":
    fill(int(sys.argv[2]))
    print(app.send_task(sys.argv[1], [int(sys.argv[2])]).get())
