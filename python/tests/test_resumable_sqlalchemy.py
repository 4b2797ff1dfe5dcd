"""Checkpoints and SQLAlchemy's transactions."""

import asyncio
from unittest import mock

import sqlalchemy
from celeriac import CheckpointError, step
from celeriac.resumable import sqlalchemy_hooks
from celeriac.resumable.task import check_tasks
from sqlalchemy.ext.asyncio import AsyncSession
from sqlalchemy.orm import Session, declarative_base

from tests.deliveries import Deliveries


class Row(declarative_base()):
    __tablename__ = "rows"
    id = sqlalchemy.Column(sqlalchemy.Integer, primary_key=True)
    parent = sqlalchemy.Column(sqlalchemy.ForeignKey("rows.id", deferrable=True, initially="DEFERRED"))


class SQLAlchemy(Deliveries):
    def setUp(self):
        super().setUp()
        self.engine = sqlalchemy.create_engine("sqlite://")
        self.addCleanup(self.engine.dispose)
        with self.engine.begin() as connection:
            connection.exec_driver_sql("PRAGMA foreign_keys = ON")
            Row.metadata.create_all(connection)

    def test_a_change_to_an_object_of_an_older_session_is_not_stored(self):
        self.task(lambda: (step("change", setattr, row, "parent", 1), 1 / 0))
        check_tasks(self.app)
        with Session(self.engine) as session:
            session.add(row := Row())
            session.flush()
            self.deliver()
        self.assertEqual((type(self.error), self.record()["steps"]), (ZeroDivisionError, {}))

    def test_a_change_to_an_object_that_the_task_has_loaded_there_is_an_error(self):
        self.task(lambda: step("change", setattr, session.get(Row, 1), "parent", 1))
        check_tasks(self.app)
        with Session(self.engine) as session:
            session.execute(sqlalchemy.insert(Row).values(id=1))
            self.deliver()
            self.assertFalse(session.dispatch.loaded_as_persistent)
        self.assertIsInstance(self.error, CheckpointError)

    def test_the_queries_of_other_tasks_meet_no_listener(self):
        def count_calls():
            with self.engine.connect() as connection, mock.patch.object(sqlalchemy_hooks, "on_statement") as listener:
                connection.exec_driver_sql("SELECT 1")
            return listener.call_count

        self.assertEqual((self.task(count_calls)(), count_calls()), (1, 0))

    def test_the_commit_of_a_joined_session_does_not_count(self):
        self.task(lambda: step("add", lambda: (session.add(Row()), session.commit())))
        for mode in ("rollback_only", "create_savepoint"):
            with self.engine.begin() as connection, Session(connection, join_transaction_mode=mode) as session:
                self.deliver()
            self.assertEqual((type(self.error), self.record()["steps"]), (CheckpointError, {}))

    def stored_of_concurrent_steps(self, quick, before, after):
        """A quick step ends in the middle of a slow one, which then fails. Each part names what a session does."""
        session = AsyncSession()
        session.sync_session.bind = self.engine
        rows = {"add": {}, "orphan": {"parent": 99}}

        async def perform(actions):
            for action in actions.split():
                if action in rows:
                    session.add(Row(**rows[action]))
                else:
                    await getattr(session, action)()

        async def export():
            async def slow():
                await perform(before)
                has_begun.set()
                await has_ended.wait()
                await perform(after)
                raise OSError

            has_begun, has_ended = asyncio.Event(), asyncio.Event()
            async with session:
                other = asyncio.ensure_future(step("slow", slow))
                await has_begun.wait()
                await step("quick", perform, quick)
                has_ended.set()
                await other

        self.task(lambda: asyncio.run(export()))
        self.deliver()
        self.assertIsInstance(self.error, (OSError, sqlalchemy.exc.IntegrityError))
        return list(self.record()["steps"])

    def test_a_concurrent_step_is_stored_once_its_own_writes_are_committed(self):
        for *parts, expected in (
            ("add", "", "", []),
            ("add flush", "", "", []),
            ("add", "", "commit", ["quick"]),
            ("add flush", "", "commit", ["quick"]),
            ("add flush", "", "rollback add commit", []),
            ("", "add flush add", "rollback", ["quick"]),
            ("orphan flush", "", "commit", []),
        ):
            self.assertEqual(self.stored_of_concurrent_steps(*parts), expected, parts)
