"""Checks where the caller's connection leads, by a statement that cannot fail and so keeps its transaction usable."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from kombu.exceptions import OperationalError

from ..broker import Broker
from ..errors import Lost
from .error import TransactionError

#: Clones and replicas share their system identifier, but not the microsecond of their start.
IDENTITY = "CAST(extract(epoch FROM pg_postmaster_start_time()) * 1000000 AS bigint), CAST(current_database() AS text)"
#: Even the search for a name fails in a schema that the role may not use.
QUESTION = f"""SELECT {IDENTITY}, pg_is_in_recovery(), current_setting('transaction_read_only') = 'on',
    current_setting('transaction_isolation') IN ('repeatable read', 'serializable'), CAST(current_user AS text),
    date_part('epoch', clock_timestamp()),
    CASE WHEN has_schema_privilege(CAST(to_regnamespace('@schema@') AS oid), 'USAGE') THEN
        has_table_privilege(to_regclass('@schema@.message'), 'INSERT')
        AND (SELECT bool_and(has_table_privilege(to_regclass('@schema@.' || name), 'SELECT'))
            FROM unnest(ARRAY['binding', 'exchange', 'queue', 'revocation']) AS name)
        AND (SELECT bool_and(has_function_privilege(to_regproc('@schema@.' || name), 'EXECUTE'))
            FROM unnest(ARRAY['has_exchange', 'is_revoked', 'route', 'send']) AS name)
    END,
    CASE WHEN has_schema_privilege(CAST(to_regnamespace('@schema@') AS oid), 'USAGE') THEN
        has_table_privilege(to_regclass('@schema@.message'), 'SELECT')
        AND has_table_privilege(to_regclass('@schema@.message'), 'UPDATE')
    END"""


class Destination:
    def __init__(self, broker: Broker) -> None:
        self.broker, self.address = broker, broker.server.address
        self.question = self.in_schema(QUESTION)
        #: Whether the transaction cannot see what others have committed since its start.
        self.has_snapshot = False
        #: Whether it can update its messages without risk. Under a snapshot, a conflict could fail the commit.
        self.can_update = False
        #: The server's time at its answer, in seconds since 1970.
        self.now = 0.0

    def in_schema(self, sql: str) -> str:
        return sql.replace("@schema@", f'"{self.address.schema}"')

    def prepare(self) -> None:
        """The broker's first connection installs the schema, so it comes before the question."""
        if not self.broker.identity:
            self.ask_broker()

    def ask_broker(self) -> None:
        with reaching_broker():
            self.broker.identity = self.broker.server.call(f"SELECT {IDENTITY}")

    def check(self, answer: Any) -> None:
        started, database, is_replica, is_read_only, self.has_snapshot, role, self.now, has_rights, may_update = answer
        self.can_update = bool(may_update) and not self.has_snapshot
        if is_replica:
            raise self.refusal("its connection leads to a replica")
        if (started, database) != self.broker.identity:
            self.ask_broker()  # the server may have restarted
        if (started, database) != self.broker.identity:
            where = "" if started == self.broker.identity[0] else " of another server"
            raise self.refusal(f"its connection leads to the database {database}{where}")
        if is_read_only:
            raise self.refusal("it is read-only")
        if not has_rights:
            grants = f"`celeriac postgres migrate --sql --role {role}` prints what an administrator has to run"
            raise self.refusal(f"its role {role} may not use the schema {self.address.schema}; {grants}")

    def refusal(self, reason: str) -> TransactionError:
        return TransactionError(f"This transaction cannot send to the broker {self.address}: {reason}")


@contextmanager
def reaching_broker() -> Iterator[None]:
    """An outage has the error of `apply_async`."""
    try:
        yield
    except Lost as error:
        raise OperationalError(str(error)) from error
