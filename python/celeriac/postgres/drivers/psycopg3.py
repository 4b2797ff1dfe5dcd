"""psycopg 3, by its wrapper of libpq. `wait(False)` waits until the socket is readable, `wait(True)` until writable."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import psycopg
from psycopg import pq
from psycopg.adapt import Transformer
from psycopg.conninfo import make_conninfo

from .base import Driver, Failure, Row, Wait, log_notice


class Psycopg3(Driver):
    name, version = "psycopg", psycopg.__version__

    def __init__(self, parameters: Mapping[str, str]) -> None:
        self.transformer = Transformer()
        try:
            self.pgconn = pq.PGconn.connect_start(make_conninfo("", **parameters).encode())
        except psycopg.Error as error:
            raise Failure(str(error)) from None
        self.pgconn.notice_handler = lambda notice: log_notice(notice.error_message.decode(errors="replace"))

    def log_in(self, wait: Wait) -> None:
        status: int = pq.PollingStatus.WRITING
        while status != pq.PollingStatus.OK:
            if self.pgconn.status == pq.ConnStatus.BAD:
                raise Failure(self.pgconn.error_message.decode(errors="replace"))
            wait(status != pq.PollingStatus.READING)
            status = self.pgconn.connect_poll()
        self.pgconn.nonblocking = 1

    def call(self, statement: str, values: Sequence[bytes | str | None], wait: Wait) -> Row:
        encoded = [value.encode() if isinstance(value, str) else value for value in values]
        formats = [int(isinstance(value, bytes)) for value in values]  # 1 is binary, and 0 is text
        results: list[Any] = []
        try:
            self.pgconn.send_query_params(statement.encode(), encoded, None, formats, pq.Format.BINARY)
            self.receive(results, wait)
        except psycopg.Error as error:
            self.close()
            # If the server has sent an error before the connection broke, the loop below raises that instead.
            if not results or results[0].status != pq.ExecStatus.FATAL_ERROR:
                raise Failure(str(error)) from None
        for result in results:
            if result.status == pq.ExecStatus.FATAL_ERROR:
                raise failure_of(result)
        if not results[0].ntuples:
            return ()
        self.transformer.set_pgresult(results[0])
        row: Any = self.transformer.load_row(0, tuple)
        self.transformer.set_pgresult(None)
        return tuple(row)

    def receive(self, results: list[Any], wait: Wait) -> None:
        while self.pgconn.flush():
            wait(True)
            self.pgconn.consume_input()
        while True:
            while self.pgconn.is_busy():
                wait(False)
                self.pgconn.consume_input()
            if (result := self.pgconn.get_result()) is None:
                return
            results.append(result)

    def notifications(self) -> list[str]:
        try:
            self.pgconn.consume_input()
        except psycopg.Error as error:
            raise Failure(str(error)) from None
        return [note.extra.decode(errors="replace") for note in iter(self.pgconn.notifies, None)]

    def socket(self) -> int:
        return int(self.pgconn.socket)

    def process(self) -> int:
        return int(self.pgconn.backend_pid)

    def is_idle(self) -> bool:
        return bool(self.pgconn.transaction_status == pq.TransactionStatus.IDLE)

    def close(self) -> None:
        self.pgconn.finish()


def failure_of(result: Any) -> Failure:
    fields = pq.DiagnosticField
    code, text, file = (
        (result.error_field(name) or b"").decode(errors="replace")
        for name in (fields.SQLSTATE, fields.MESSAGE_PRIMARY, fields.SOURCE_FILE)
    )
    return Failure(text or result.error_message.decode(errors="replace"), code, file)
