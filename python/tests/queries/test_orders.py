"""Over generated orders, nesting, batches and states, all runs give what the database's own order gives."""

import os
from random import Random
from unittest import mock

import sqlalchemy as sa
from celeriac import each
from celeriac.resumable import sources
from celeriac.resumable.testing import Interrupter
from celeriac.resumable.workers import HANDOVER
from celeriac.testing import run_interrupted
from django.db.models import F, OrderBy, Q
from django.db.models.functions import Coalesce, Collate, Lower
from shop import COLLATION, VALUES, Case, Order, OrderRow, ShopRow, fill

SEEDS = int(os.environ.get("SHOP_SEEDS", 5))


def queryset(random, most, session):
    parts = [*map(F, [*VALUES, "id", "shop__name", "shop__delay"]), Lower("name"), Coalesce("rank", 0) % 3]
    parts += [Collate("shop__name", COLLATION), F("price") / 3, Q(rank__gte=0)]
    order = [
        OrderBy(part, random.random() < 0.5, **random.choice([{}, {"nulls_first": True}, {"nulls_last": True}]))
        for part in random.sample(parts, random.randrange(4))
    ]
    rows = Order.objects.filter(id__lte=most)
    rows = random.choice([rows, rows.reverse(), rows.only("paid"), rows.values_list("id", "day", named=True)])
    return {"source": rows.order_by(*order)}, list(rows.order_by(*order, "pk"))


def select(random, most, session):
    parts = [*OrderRow.__table__.c, ShopRow.name, ShopRow.delay, sa.func.lower(OrderRow.name), OrderRow.rank >= 0]
    parts += [ShopRow.name.collate(COLLATION), OrderRow.price / 3, sa.func.coalesce(OrderRow.rank, 0) % 3]
    order = [
        random.choice([lambda part: part, sa.nulls_first, sa.nulls_last])(random.choice([sa.asc, sa.desc])(part))
        for part in random.sample(parts, random.randrange(4))
    ]
    rows = sa.select(*random.choice([[OrderRow], [OrderRow.id, OrderRow.day]])).outerjoin(OrderRow.shop)
    rows = rows.where(OrderRow.id <= most).order_by(*order)
    return {"source": rows, "session": session}, session.connection().execute(rows.order_by(OrderRow.id)).all()


def mix(state, value):
    return (state * 31 + value) % 1_000_003


def plain(levels, note, path=()):
    (options, rows), *inner = levels
    size, state = options["batch"] or 1, 1
    for start in range(0, len(rows), size):
        ids = [row.id for row in rows[start : start + size]]
        state = mix(state, sum(ids))
        state = mix(state, plain(inner, note, (*path, ids)) if inner else 0)
        note((*path, ids))
    return state if "state" in options else 0


def resumable(levels, note, path=()):
    (options, _), *inner = levels
    loop = each(f"level {len(path)}", **options)
    for item in loop:
        ids = [row.id for row in (item if options["batch"] else [item])]
        if "state" in options:
            loop.state = mix(loop.state, sum(ids))
        value = resumable(inner, note, (*path, ids)) if inner else 0
        if "state" in options:
            loop.state = mix(loop.state, value)
        note((*path, ids))
    return loop.state if "state" in options else 0


class Orders(Case):
    def test_querysets(self):
        for seed in range(SEEDS):
            with self.subTest(seed=seed):
                self.compare(Random(seed), queryset)

    def test_selects(self):
        for seed in range(SEEDS):
            with self.subTest(seed=seed):
                self.compare(Random(seed), select)

    def compare(self, random, generate):
        self.session.close()
        self.warnings.clear()
        fill(random)
        self.app.conf.result_serializer = random.choice(["json", "msgpack", "pickle"])
        sources.PAGE = random.choice([1, 2, 5, 100])
        levels = [generate(random, most, self.session) for most in random.choice([[12], [12], [3, 5], [2, 2, 3]])]
        for options, _ in levels:
            options.update(random.choice([{}, {"state": 1}]), batch=random.choice([None, None, 2, 3]))
        expected, notes = [], []
        total, task = plain(levels, expected.append), self.task(lambda: resumable(levels, notes.append))
        for answers in ([None], [HANDOVER], [None, None, HANDOVER]):
            notes.clear()
            with mock.patch.object(Interrupter, "ask", lambda *_, answers=answers: random.choice(answers)):
                self.assertEqual((run_interrupted(task), notes, self.warnings), (total, expected, []))
