"""The same tables for both ORMs, on SQLite or on the PostgreSQL of `SHOP_DATABASE`."""

import os
import tempfile
import unittest
from datetime import timedelta
from random import Random
from unittest import mock
from uuid import UUID, uuid4

import django
import sqlalchemy as sa
from celeriac import CheckpointError, each, step
from celeriac.resumable import run, sources
from celeriac.resumable.queries import pager_for
from celeriac.testing import run_interrupted
from celery import Celery
from django.conf import settings
from django.db import connection, models, transaction
from sqlalchemy import orm

if URL := os.environ.get("SHOP_DATABASE"):
    from psycopg.conninfo import conninfo_to_dict

    options = conninfo_to_dict(URL)
    database = {"ENGINE": "django.db.backends.postgresql", "NAME": options["dbname"], "OPTIONS": options}
    engine = sa.create_engine(URL.replace(":", "+psycopg:", 1))
else:
    folder = tempfile.TemporaryDirectory()
    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": f"{folder.name}/db"}
    engine = sa.create_engine(f"sqlite:///{folder.name}/db")
settings.configure(DATABASES={"default": database}, USE_TZ=True, INSTALLED_APPS=["shop"])
django.setup()

COUNT = 12
COLLATION = "C" if URL else "NOCASE"
#: As another program may have written them: neither ORM would read and write all of them back unchanged.
VALUES = {
    "rank": [-1, 0, 2**62],
    "name": ["", "a", "A", "b", "é'%s{}"],
    "weight": [0.1, 0.7, 1 / 3, float("inf")],
    "price": ["0.1", "0.104", "0.096", "10"],
    "created": ["2020-01-01 10:00:00", "2020-01-01 09:00:00", "2020-01-01 10:00:00.000", "2020-01-01 10:00:00.000001"],
    "day": ["2020-01-02", "1999-12-31"],
    "token": [UUID(int=number << 120).hex for number in (1, 10, 255)],
    "blob": [b"\0", b"\xff"],
    "paid": [True, False],
    "stage": ["new", "done"],
    "shop_id": [1, 2, 3],
}


class RealField(models.FloatField):
    def db_type(self, connection):
        return "real"


class StageField(models.TextField):
    def db_type(self, connection):
        return "stage" if URL else "text"


class Shop(models.Model):
    name = models.TextField()
    updated = models.DateTimeField(auto_now=True)
    delay = models.DurationField()
    facts = models.JSONField()
    partners = models.ManyToManyField("self")

    class Meta:
        ordering = ["-name"]


class Order(models.Model):
    rank = models.BigIntegerField(null=True, db_index=True)
    name = models.CharField(null=True, max_length=9, db_collation=COLLATION)
    weight = RealField(null=True)
    price = models.DecimalField(null=True, max_digits=5, decimal_places=2)
    created = models.DateTimeField(null=True)
    day = models.DateField(null=True)
    token = models.UUIDField(null=True)
    blob = models.BinaryField(null=True)
    paid = models.BooleanField(null=True)
    stage = StageField(null=True)
    shop = models.ForeignKey(Shop, models.CASCADE, null=True, related_name="orders")


class Outlet(Shop):
    pass


class Stock(models.Model):
    if hasattr(models, "CompositePrimaryKey"):
        pk = models.CompositePrimaryKey("shop_id", "article")
    shop = models.ForeignKey(Shop, models.CASCADE)
    article = models.UUIDField()
    amount = models.IntegerField()


class Ticket(models.Model):
    id = models.UUIDField(primary_key=True, default=uuid4)
    created = models.DateTimeField(auto_now_add=True)
    due = models.IntegerField()


with connection.schema_editor() as editor:
    if URL:
        editor.execute("CREATE TYPE stage AS ENUM ('new', 'done')")
    for model in (Shop, Order, Outlet, Stock, Ticket):
        editor.create_model(model)
for number, name in enumerate("abab"):
    Outlet.objects.create(name=name, delay=timedelta(number % 3, 0, 1), facts={"size": number % 2}).partners.add(1)
Stock.objects.bulk_create(Stock(shop_id=n % 3 + 1, article=UUID(int=n % 4), amount=n % 2) for n in range(7))
Base = orm.declarative_base()


class ShopRow(Base):
    __table__ = sa.Table(
        "shop_shop", Base.metadata, sa.Column("updated", sa.DateTime, onupdate=sa.func.now()), autoload_with=engine
    )
    orders = orm.relationship("OrderRow", backref="shop")
    order_query = orm.relationship("OrderRow", lazy="dynamic", viewonly=True)


class OrderRow(Base):
    __table__ = sa.Table("shop_order", Base.metadata, autoload_with=engine)


orm.configure_mappers()
stocks = sa.Table("shop_stock", Base.metadata, autoload_with=engine)


def fill(random):
    rows = [[key + 1, *(random.choice([None, *values]) for values in VALUES.values())] for key in range(COUNT)]
    random.shuffle(rows)
    with transaction.atomic(), connection.cursor() as cursor:
        cursor.execute("DELETE FROM shop_order")
        cursor.executemany(f"INSERT INTO shop_order (id, {', '.join(VALUES)}) VALUES (%s{', %s' * len(VALUES)})", rows)


class Case(unittest.TestCase):
    app = Celery(broker="memory://", backend="cache+memory://", set_as_current=False)

    def setUp(self):
        fill(Random(0))
        self.session, self.warnings = orm.Session(engine), []
        self.addCleanup(self.session.close)
        self.addCleanup(mock.patch.stopall)
        mock.patch.object(sources, "PAGE", 3).start()
        mock.patch.object(run.Run, "warn", self.warnings.append).start()

    def task(self, function):
        function.__name__ = "task"  # Celery takes no lambda
        return self.app.task(function, name=str(uuid4()), resumable=True, shared=False, lazy=False)

    def collect(self, source, work=lambda item: item, interrupted=False, **options):
        self.seen = []

        @self.task
        def task():
            for item in each("rows", source, **options):
                self.seen.append(work(item))
                self.assertLess(len(self.seen), 200)

        run_interrupted(task) if interrupted else task()
        return self.seen

    def assert_rows(self, source, expected, *work, **options):
        straight = self.collect(source, *work, **options)
        self.assertCountEqual(straight, expected)
        self.assertEqual(self.collect(source, *work, interrupted=True, **options), straight)
        self.assertEqual(self.warnings, [])
        if straight and (pager := pager_for("rows", source, options.get("session"))):
            again = pager.fetch_again(list(map(pager.cursor, pager.fetch(None, 100)[1])))[0]
            self.assertEqual(list(map(*work, again)) if work else again, straight)

    def assert_claimed_rows_are_sent(self, source, set_paid, **options):
        """The first step takes its rows out of the filter, and a handover follows."""

        def work(item):
            ids = [row.id for row in (item if isinstance(item, list) else [item])]
            step("claim", set_paid, ids, True)
            step("send", sent.extend, ids)

        for batch in (None, 5):
            sent = []
            set_paid(range(COUNT + 1), False)
            self.collect(source, work, interrupted=True, batch=batch, **options)
            self.assertEqual((sorted(sent), self.warnings), (list(range(1, COUNT + 1)), []))

    def assert_refused(self, reason, source, **options):
        with self.subTest(reason), self.assertRaisesRegex(CheckpointError, reason):
            self.collect(source, lambda item: self.fail("an item has run"), **options)
