"""Each kind of queryset gives its own rows, or is refused."""

from operator import attrgetter
from unittest import mock, skipIf

from celeriac import CheckpointError, each, step
from celeriac.resumable import sources
from celeriac.resumable.queries import pager_for
from celeriac.resumable.testing import Interrupter
from celeriac.testing import run_interrupted
from django.db import connection
from django.db.models import Avg, Count, Exists, F, OrderBy, OuterRef, Q, Subquery, Value, When, Window
from django.db.models import Case as Cases
from django.db.models.functions import Lower, Now, RowNumber
from django.test.utils import CaptureQueriesContext
from shop import COUNT, URL, Case, Order, Outlet, Shop, Stock, Ticket

orders, shops = Order.objects, Shop.objects
IDS = list(range(1, COUNT + 1))
id_of = attrgetter("id")


def content(row):
    return {name: value for name, value in vars(row).items() if name[0] != "_"} if hasattr(row, "pk") else repr(row)


class Querysets(Case):
    def test_kinds(self):
        own = orders.filter(shop=OuterRef("pk"))
        kinds = [
            orders,
            orders.none(),
            orders.order_by("shop", "-created__year").select_related("shop").defer("name"),
            orders.filter(paid=True) | orders.filter(rank=0),
            orders.values().order_by("day"),
            orders.values_list().order_by("-day"),
            orders.values_list("rank", flat=True),
            orders.values_list(Lower("name"), "rank").annotate(one=Value(1)).order_by("one"),
            orders.annotate(low=Lower("name")).values_list(named=True).order_by("-low"),
            orders.alias(low=Lower("name")).order_by("low"),
            orders.extra(select={"double": "id * 2"}).values("double").order_by("-double"),
            orders.order_by(Cases(When(paid=True, then=1), When(id__in=[], then=3), default=2)),
            orders.values("paid", "day").distinct(),
            orders.values("paid").distinct().order_by("-day"),
            orders.values("shop").annotate(count=Count("id")).order_by("-count"),
            orders.values("day__year").annotate(mean=Avg("price")).values("mean").order_by("mean"),
            orders.values(odd=F("id") % 2).annotate(count=Count("id")),
            shops.filter(orders__paid=True).annotate(count=Count("orders")),
            shops.get(id=1).orders,
            shops.get(id=1).partners,
            shops.filter(orders__id__gt=0),
            shops.filter(orders__id__gt=0).distinct(),
            shops.exclude(orders__rank=0, name="a"),
            shops.values("name", "orders__rank"),
            shops.order_by("orders__day"),
            shops.order_by("orders__day").distinct(),
            shops.order_by("facts__size"),
            shops.order_by("id", "updated"),
            shops.values("delay").annotate(count=Count("id")),
            shops.annotate(count=Count("orders")).filter(count__lt=9).order_by("count", "name"),
            shops.annotate(day=Subquery(own.order_by("id").values("day")[:1])).order_by("day"),
            shops.order_by(Exists(own.filter(paid=True)).desc()),
            Outlet.objects.all(),
            Outlet.objects.values("id").distinct(),
            Stock.objects.order_by("amount", "-pk"),
            Stock.objects.values_list("pk", "amount"),
        ]
        for number, rows in enumerate(kinds):
            with self.subTest(number):
                self.assert_rows(rows, list(map(content, rows.all())), content)

    def test_the_models_order_counts(self):
        self.assertEqual(self.collect(shops, id_of), [2, 4, 1, 3])
        self.assertEqual(self.collect(shops.reverse(), id_of), [3, 1, 4, 2])
        self.assertEqual(self.collect(shops.order_by(), id_of), [1, 2, 3, 4])

    def test_refusals(self):
        self.assert_refused("a slice", orders.all()[:5])
        self.assert_refused("union", orders.union(orders.all()))
        self.assert_refused("distinct", orders.distinct("name"))
        self.assert_refused("extra", orders.extra(order_by=["rank"]))
        self.assert_refused("raw", orders.raw("SELECT 1"))
        self.assert_refused("window", orders.annotate(number=Window(RowNumber())))
        self.assert_refused("differs in each query", orders.order_by("?"))
        self.assert_refused("differs in each query", orders.order_by(Now() - F("created")))
        self.assert_refused("each update", shops.order_by("-updated"))
        self.assert_refused("using", orders, session=self.session)

    def test_a_page_takes_one_query_and_one_for_each_prefetch_and_the_end_takes_one(self):
        with CaptureQueriesContext(connection) as queries:
            self.collect(shops.order_by().prefetch_related("orders"), lambda shop: list(shop.orders.all()))
        self.assertEqual(len(queries), 5)

    @skipIf(URL, "PostgreSQL scans so small a table")
    def test_later_pages_search_an_index(self):
        with CaptureQueriesContext(connection) as queries:
            self.collect(orders.order_by("-rank"))
        for query in queries[2:]:
            self.assertNotIn("SCAN", str(connection.cursor().execute(f"EXPLAIN QUERY PLAN {query['sql']}").fetchall()))

    def test_a_begun_row_continues_outside_the_filter(self):
        unpaid = orders.filter(paid=False)
        for rows in (unpaid, unpaid.annotate(count=Count("shop__stock")).order_by("count")):
            self.assert_claimed_rows_are_sent(rows, lambda ids, paid: orders.filter(id__in=ids).update(paid=paid))

    def test_the_order_of_a_set_does_not_change_what_a_cursor_means(self):
        def meaning(*names):
            with mock.patch.object(connection.ops, "jsonfield_datatype_values", names, create=True):
                return pager_for("rows", shops.order_by("facts__size", OrderBy(Q(name__in=names))), None).order

        self.assertEqual(meaning("null", "true"), meaning("true", "null"))
        self.assertNotEqual(meaning("null", "true"), meaning("null", "false"))

    def test_a_loop_does_not_meet_the_rows_that_it_adds(self):
        def renew(row):
            step("add", lambda: orders.create(id=1000 + row.id, rank=row.rank, day="2030-01-01").id)
            return row.id

        for order in (), ("-id",), ("day",), ("-rank",), ("rank", "name"):
            for page, interrupted in (3, False), (3, True), (100, True):
                orders.filter(id__gt=COUNT).delete()
                with self.subTest((order, page, interrupted)), mock.patch.object(sources, "PAGE", page):
                    self.assertCountEqual(self.collect(orders.order_by(*order), renew, interrupted), IDS)

    def tickets(self):
        Ticket.objects.all().delete()
        Ticket.objects.bulk_create(Ticket(due=number) for number in IDS)
        return Ticket.objects

    def test_without_numbers_as_keys_the_time_of_creation_ends_the_loop(self):
        def renew(row):
            return Ticket.objects.create(due=0) and row.due

        for interrupted in False, True:
            self.assertCountEqual(self.collect(self.tickets().order_by("created"), renew, interrupted), IDS)

    def test_an_old_row_may_move_to_the_end(self):
        def postpone(row):
            Ticket.objects.filter(due=9).update(due=100)
            return row.due

        self.assertEqual(self.collect(self.tickets().order_by("due"), postpone)[-2:], [COUNT, 100])

    def test_rows_may_be_deleted(self):
        self.assertCountEqual(self.collect(orders.order_by("day"), lambda row: (row.id, row.delete())[0]), IDS)

    def test_rows_may_move_back_or_out_of_the_filter(self):
        for by, rows in ((-100, orders), (100, orders.filter(rank__lt=100))):
            orders.update(rank=F("id"))
            self.assertEqual((self.collect(rows.order_by("rank"), mover(by)), self.warnings), (IDS, []))

    def test_a_task_that_moves_its_rows_ahead_fails(self):
        for interrupted in (False, True):
            orders.update(rank=F("id"))
            with self.assertRaisesRegex(CheckpointError, "move ahead"):
                self.collect(orders.order_by("rank"), mover(100), interrupted)
            self.assertEqual(self.seen, [1, 2, 3])

    def test_one_row_that_moves_ahead_is_warned_of(self):
        for interrupted in (False, True):
            orders.update(rank=F("id"))
            self.assertEqual(self.collect(orders.order_by("rank"), mover(100, rank=2), interrupted), [*IDS, 2])
            self.assertIn("may repeat", self.warnings.pop())

    def test_async_for(self):
        async def total():
            loop = each("rows", orders.order_by("day"), state=0)
            async for row in loop:
                loop.state += row.id
            return loop.state

        self.assertEqual(run_interrupted(self.task(total)), sum(IDS))


def mover(by, **only):
    def move(row):
        orders.filter(id=row.id, **only).update(rank=F("rank") + by)
        return row.id

    return move


def pages(rows):
    return lambda after: rows.filter(id__gt=after or 0)[:4]


class Functions(Case):
    def setUp(self):
        super().setUp()
        orders.update(rank=F("id"), paid=False)

    def test_a_skipped_row_fails_the_task(self):
        orders.filter(id=2).update(rank=100)
        by_rank = orders.order_by("rank")
        for rows, key in ((by_rank, id_of), (by_rank.values_list("id", flat=True), int)):
            with self.assertRaisesRegex(CheckpointError, "skips the row 2"):
                self.collect(pages(rows), key=key)

        async def consume():
            async for _ in each("rows", pages(by_rank), id_of):
                pass

        with self.assertRaisesRegex(CheckpointError, "skips the row 2"):
            self.run_straight(consume)

    def run_straight(self, function):
        with mock.patch.object(Interrupter, "ask", return_value=None):
            run_interrupted(self.task(function))

    def test_the_wrong_direction_fails_the_task(self):
        with self.assertRaisesRegex(CheckpointError, "skips the row 1"):
            self.collect(pages(orders.order_by("-id")), key=id_of)

    def test_another_order_that_agrees_with_the_key_is_only_warned_of(self):
        def work(row):
            orders.filter(id=2).update(paid=False)
            return row.id

        orders.filter(id=2).update(paid=True)
        self.assertEqual(
            self.collect(pages(orders.filter(paid=False).order_by("rank")), work, key=id_of), [1, *IDS[2:]]
        )
        self.assertIn("does not begin with 'id'", self.warnings[0])
        self.assertEqual(self.collect(pages(orders.order_by("rank")), mover(100), key=id_of), IDS)

    def test_right_sources_are_not_warned_of(self):
        def by_pair(after):
            rank, key = after or (0, 0)
            return orders.filter(Q(rank__gt=rank) | Q(rank=rank, id__gt=key)).order_by("rank", "id")[:4]

        self.assert_rows(by_pair, IDS, id_of, key=attrgetter("rank", "id"))
        for source in (
            pages(orders.order_by("pk")),
            pages(orders.filter(paid=False, rank__lte=COUNT).order_by("paid", F("id").asc())),
            lambda after: orders.filter(pk__lt=after or 99).order_by("id").reverse()[:4],
        ):
            self.assert_rows(source, IDS, id_of, key=id_of)
