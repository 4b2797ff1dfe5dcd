"""Each kind of `select` gives its own rows, or is refused."""

from unittest import skipUnless

from celeriac import CheckpointError, each
from celeriac.testing import run_interrupted
from shop import COUNT, URL, Case, OrderRow, ShopRow, engine, stocks
from sqlalchemy import JSON, column, desc, func, orm, select, table, text, type_coerce, update

orders, shops = select(OrderRow), select(ShopRow)


class Selects(Case):
    def test_kinds(self):
        other, count = orm.aliased(OrderRow), func.count(OrderRow.id).label("count")
        counts = select(OrderRow.shop_id, count).group_by(OrderRow.shop_id)
        inner = counts.subquery()
        kinds = [
            orders.order_by(desc("day"), "rank"),
            orders.options(orm.load_only(OrderRow.paid), orm.joinedload(OrderRow.shop)).order_by(OrderRow.day),
            orders.join(OrderRow.shop).options(orm.contains_eager(OrderRow.shop)).order_by(ShopRow.name),
            select(other).order_by(other.day.desc()),
            select(OrderRow, other).join(other, other.rank == OrderRow.id - 1),
            select(OrderRow.rank),
            select(OrderRow.id, ShopRow.id).where(OrderRow.shop_id == ShopRow.id),
            select(OrderRow.paid, OrderRow.day).distinct().order_by(OrderRow.day.desc()),
            select(func.lower(OrderRow.name)).distinct(),
            select((OrderRow.id % 2).label("odd"), count).group_by("odd"),
            counts.where(OrderRow.id > 4).order_by(count.desc()),
            shops.join(ShopRow.orders),
            shops.join(ShopRow.orders).distinct(),
            shops.join(inner, inner.c.shop_id == ShopRow.id).order_by(inner.c.count),
            shops.order_by(select(count).where(OrderRow.shop_id == ShopRow.id).scalar_subquery()),
            shops.order_by(ShopRow.orders.any(OrderRow.paid)),
            shops.order_by(type_coerce(ShopRow.facts, JSON)["size"].as_integer()),
            select(ShopRow, OrderRow).outerjoin(ShopRow.orders),
            select(ShopRow, count).outerjoin(ShopRow.orders).group_by(ShopRow).order_by("count"),
            select(stocks).order_by(stocks.c.amount),
        ]
        for number, rows in enumerate(kinds):
            with self.subTest(number), self.session:
                expected = [row[0] if len(row) == 1 else row for row in self.session.execute(rows)]
                self.assert_rows(rows, expected, session=self.session)

    def test_a_loop_does_not_meet_the_rows_that_it_adds(self):
        def renew(row):
            self.session.add(OrderRow(id=1000 + row.id, rank=row.rank))
            self.session.commit()
            return row.id

        for rows in orders, orders.order_by(OrderRow.rank):
            for interrupted in False, True:
                self.session.query(OrderRow).filter(OrderRow.id > COUNT).delete()
                self.session.commit()
                seen = self.collect(rows, renew, interrupted, session=self.session)
                self.assertCountEqual(seen, range(1, COUNT + 1))

    def test_collections_are_loaded_whole(self):
        def size(shop):
            return len(vars(shop)["orders"])

        expected = [len(shop.orders) for shop in self.session.scalars(shops)]
        for load in (orm.joinedload, orm.selectinload, orm.subqueryload):
            self.session.close()
            rows = shops.options(load(ShopRow.orders)).order_by(ShopRow.name)
            self.assert_rows(rows, expected, size, session=self.session)

    def test_other_sessions_and_queries(self):
        query = self.session.query
        for rows in (query(OrderRow), query(OrderRow.day), self.session.get(ShopRow, 1).order_query):
            self.assert_rows(rows, rows.all())
        self.assert_rows(orders, query(OrderRow).all(), session=orm.scoped_session(lambda: self.session))
        with engine.connect() as connection:
            expected = [row._asdict() for row in connection.execute(orders)]
            self.assert_rows(orders, expected, lambda row: row._asdict(), session=connection)

    def test_refusals(self):
        keyless = table("shop_order", column("shop_id"))
        for reason, rows in (
            ("a limit", orders.limit(3)),
            ("a union", orders.union(orders)),
            ("the text", orders.order_by(text("rank desc"))),
            ("differs in each query", orders.order_by(func.random())),
            ("window", select(OrderRow, func.row_number().over())),
            ("aggregate", select(func.count(OrderRow.id))),
            ("each update", shops.order_by(ShopRow.updated)),
            ("contains_eager", shops.join(ShopRow.orders).options(orm.contains_eager(ShopRow.orders))),
            ("no primary key", select(keyless)),
            ("several rows are equal", shops.join(keyless, keyless.c.shop_id == ShopRow.id)),
        ):
            self.assert_refused(reason, rows, session=self.session)
        self.assert_refused("needs session=", orders)

    def test_a_begun_row_continues_outside_the_filter(self):
        def set_paid(ids, paid):
            self.session.execute(update(OrderRow).where(OrderRow.id.in_(ids)).values(paid=paid))
            self.session.commit()

        unpaid = orders.filter_by(paid=False)
        for rows in (unpaid, unpaid.outerjoin(OrderRow.shop).group_by(OrderRow.id).order_by(func.count(ShopRow.id))):
            self.assert_claimed_rows_are_sent(rows, set_paid, session=self.session)

    def test_each_item_may_commit(self):
        def move(row):
            row.rank += 100
            self.session.commit()

        def delete(row):
            self.session.delete(row)
            self.session.commit()

        self.session.execute(update(OrderRow).values(rank=OrderRow.id))
        self.session.commit()
        with self.assertRaisesRegex(CheckpointError, "move ahead"):
            self.collect(orders.order_by(OrderRow.rank), move, session=self.session)
        self.assertEqual(len(self.collect(orders.order_by(OrderRow.rank), delete, session=self.session)), COUNT)

    @skipUnless(URL, "SQLite's driver is not asynchronous")
    def test_asynchronous_sessions(self):
        from sqlalchemy import NullPool
        from sqlalchemy.ext.asyncio import AsyncConnection, AsyncSession, create_async_engine

        async def count(is_session):
            kind = AsyncSession if is_session else AsyncConnection
            async with kind(create_async_engine(engine.url, poolclass=NullPool)) as session:
                loop = each("rows", orders.order_by(OrderRow.created), session=session, state=0)
                async for _ in loop:
                    loop.state += 1
                return loop.state

        for is_session in (True, False):
            self.assertEqual(run_interrupted(self.task(count), is_session), COUNT)
