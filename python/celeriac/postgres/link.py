"""One connection to the server, for one caller at a time.

It uses psycopg's wrapper of libpq and waits by itself, because psycopg's cursors cannot give up a silent server. Each
call is one unnamed statement outside a transaction, so a pooler may give it any server process.
"""

from __future__ import annotations

import math
import os
from collections.abc import Callable
from logging import getLogger
from time import monotonic
from typing import Any

from kombu.exceptions import ChannelError

from .address import Address
from .errors import Lost, Overdue, Refused
from .waiting import LIMIT, wait

try:
    import psycopg
    from psycopg import pq
    from psycopg.adapt import Transformer
    from psycopg.conninfo import conninfo_attempts, make_conninfo
except ImportError as error:
    raise Refused(
        f"The PostgreSQL broker needs psycopg 3.2 or newer: pip install 'celeriac[postgres]' ({error})"
    ) from error

logger = getLogger(__package__)

Row = tuple[Any, ...]

#: The silence after which another connection is tried. The pauses between further ones grow to `LONGEST_PAUSE`.
PATIENCE = 10.0
LONGEST_PAUSE = 30.0
#: How long a server that has just resumed may take to answer this connection too.
HEAD_START = 2.0
#: The server has become a standby, or the schema is gone. A new connection looks for a primary, and installs it.
ENDS = ("25006", "3F000", "42P01", "42883", "08", "57P")
#: An exceeded limit in these files of the server is about its own state, and not about the data.
SERVER_LIMITS = ("varsup.c", "multixact.c", "md.c", "bufmgr.c")
MIGRATE = "`celeriac postgres migrate --sql` prints what an administrator has to run"


class Link:
    def __init__(self, address: Address, parameters: dict[str, Any]) -> None:
        """Logs in to one host."""
        self.address = address
        self.pid = os.getpid()
        self.transformer = Transformer()
        #: The server's process, unless a pooler hides it.
        self.process: int | None = None
        self.server_started = 0.0
        #: Says whether a server answers others, and is not at work for this link.
        self.is_forgotten: Callable[[Link], bool] = lambda _: False
        # It closes when it is collected, but only in the process that has opened it.
        self.pgconn = pq.PGconn.connect_start(make_conninfo("", **parameters).encode())
        self.pgconn.notice_handler = log_notice
        try:
            self.log_in(monotonic() + address.connect_timeout)
        except BaseException:
            self.close()
            raise

    def log_in(self, deadline: float) -> None:
        status: int = pq.PollingStatus.WRITING
        while status != pq.PollingStatus.OK:
            if self.pgconn.status == pq.ConnStatus.BAD:
                raise Lost(one_line(self.pgconn.error_message.decode(errors="replace")))
            fds = [self.pgconn.socket]
            readers, writers = (fds, []) if status == pq.PollingStatus.READING else ([], fds)
            if not self.wait(readers, deadline - monotonic(), writers):
                raise Lost(f"{self.pgconn.host.decode()} has not answered for {self.address.connect_timeout:g} s")
            status = self.pgconn.connect_poll()
        self.pgconn.nonblocking = 1

    def call(self, sql: str, *values: Any, deadline: float = math.inf) -> Row:
        """The first row of a statement in which `@schema@` stands for the schema. Without a row, it is empty."""
        statement = sql.replace("@schema@", f'"{self.address.schema}"').encode()
        encoded = [encode(value) for value in values]
        formats = [int(isinstance(value, bytes)) for value in values]
        results: list[Any] = []
        try:
            self.pgconn.send_query_params(statement, encoded, None, formats, pq.Format.BINARY)
            self.receive(results, deadline)
        except BaseException as error:
            # Also after a signal's exception: the next caller must not get this answer.
            self.close()
            if not isinstance(error, psycopg.Error):
                raise
            if not results or results[0].status != pq.ExecStatus.FATAL_ERROR:
                raise Lost(f"Lost the broker {self.address}: {one_line(str(error))}") from None
        for result in results:
            if result.status == pq.ExecStatus.FATAL_ERROR:
                raise self.judge(result)
        if not results[0].ntuples:
            return ()
        self.transformer.set_pgresult(results[0])
        row: Any = self.transformer.load_row(0, tuple)
        self.transformer.set_pgresult(None)
        return tuple(row)

    def receive(self, results: list[Any], deadline: float) -> None:
        while self.pgconn.flush():
            self.await_server(deadline, writes=True)
        while True:
            while self.pgconn.is_busy():
                self.await_server(deadline, writes=False)
            if (result := self.pgconn.get_result()) is None:
                return
            results.append(result)

    def await_server(self, deadline: float, writes: bool) -> None:
        """A silent server may still store what is sent again (`crates/postgres/src/link/silence.rs`)."""
        fds, pause, began = [self.pgconn.socket], PATIENCE, monotonic()
        writers = fds if writes else []
        while not self.wait(fds, min(pause, deadline - monotonic()), writers):
            if monotonic() >= deadline:
                raise Lost(f"The broker {self.address} has not answered in time")
            if self.is_forgotten(self) and not self.wait(fds, HEAD_START, writers):
                silence = f"it answers others, but not this connection for {monotonic() - began:.0f} s"
                raise Lost(f"Lost the broker {self.address}: {silence}")
            pause = min(2 * pause, LONGEST_PAUSE)
        self.pgconn.consume_input()

    def wait(self, readers: list[int], timeout: float, writers: list[int]) -> bool:
        left = LIMIT.get() - monotonic()
        is_ready = wait(readers, min(timeout, left), writers)
        if not is_ready and left < timeout:
            raise Overdue
        if os.getpid() != self.pid:  # a greenlet has survived a fork
            raise Lost("This connection belongs to the parent process")
        return is_ready

    def judge(self, result: Any) -> Exception:
        fields = pq.DiagnosticField
        code, text, file = (
            (result.error_field(name) or b"").decode(errors="replace")
            for name in (fields.SQLSTATE, fields.MESSAGE_PRIMARY, fields.SOURCE_FILE)
        )
        if not code or code.startswith(ENDS):
            self.close()
        if code == "42501":
            return self.address.refusal(f"{text}; {MIGRATE}")
        if code.startswith("22") or (code.startswith("54") and file not in SERVER_LIMITS):
            return ChannelError(f"The broker {self.address} does not accept this: {text}")  # type: ignore[no-any-return]
        text = text or one_line(result.error_message.decode(errors="replace"))
        return Lost(f"The broker {self.address} has failed: {text}")

    def is_open(self) -> bool:
        """Between two calls, a server or a pooler speaks only to end a connection that does not listen."""
        # A signal's exception can strike before `call` has closed it.
        return self.pgconn.transaction_status == pq.TransactionStatus.IDLE and not wait([self.pgconn.socket], 0)

    def notifications(self) -> list[str]:
        """The payloads that have arrived."""
        try:
            self.pgconn.consume_input()
        except psycopg.Error as error:
            raise Lost(f"Lost the broker {self.address}: {one_line(str(error))}") from None
        return [note.extra.decode(errors="replace") for note in iter(self.pgconn.notifies, None)]

    def close(self) -> None:
        if os.getpid() == self.pid:
            self.pgconn.finish()


def hosts(address: Address) -> list[dict[str, Any]]:
    """The parameters for each host of an address, in the order in which to try them."""
    parameters = {
        "fallback_application_name": "celeriac",
        # A connection is dead when the server's host has acknowledged nothing for 10 s.
        "tcp_user_timeout": "10000",
        "keepalives_idle": "5",
        "keepalives_interval": "2",
        "keepalives_count": "3",
        **address.parameters,
        "client_encoding": "UTF8",
    }
    if "service" in parameters or "PGSERVICE" in os.environ:  # only libpq knows its hosts
        parameters.setdefault("target_session_attrs", "read-write")
    try:
        make_conninfo("", **parameters)
        return list(conninfo_attempts(dict(parameters)))
    except psycopg.ProgrammingError as error:
        raise address.refusal(one_line(str(error))) from None
    except psycopg.Error as error:
        raise Lost(f"Cannot connect to the broker {address}: {one_line(str(error))}") from None


def encode(value: Any) -> bytes | None:
    """Bytes go as they are, and all else in PostgreSQL's text format."""
    if value is None or isinstance(value, bytes):
        return value
    if isinstance(value, list):
        quoted = (None if item is None else str(item).replace("\\", "\\\\").replace('"', '\\"') for item in value)
        value = "{" + ",".join("NULL" if item is None else f'"{item}"' for item in quoted) + "}"
    text = str(value)
    if "\0" in text:  # libpq would end the text there
        raise ChannelError(f"PostgreSQL takes no name with a null character, such as {text[:100]!r}")
    return text.encode()


def one_line(text: str) -> str:
    return " ".join(text.split())


def log_notice(result: Any) -> None:
    if result.error_field(pq.DiagnosticField.SEVERITY_NONLOCALIZED) == b"WARNING":
        logger.warning("PostgreSQL says: %s", one_line(result.error_message.decode(errors="replace")))
