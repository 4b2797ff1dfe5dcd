"""psycopg2, in its asynchronous mode. It has no parameters on the server, so values become literals."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

import psycopg2
from psycopg2 import extensions

from .base import Driver, Failure, Row, Wait, log_notice

#: The standard type casters, set for each connection because the app may have replaced them for the whole process.
READERS = (extensions.UNICODE, extensions.UNICODEARRAY, extensions.FLOAT, extensions.FLOATARRAY)


class Psycopg2(Driver):
    name, version = "psycopg2", psycopg2.__version__.split()[0]

    def __init__(self, parameters: Mapping[str, str]) -> None:
        with failures():
            self.connection = psycopg2.connect(extensions.make_dsn(**parameters), async_=True)
        for reader in READERS:
            extensions.register_type(reader, self.connection)

    def log_in(self, wait: Wait) -> None:
        self.finish(wait)

    def call(self, statement: str, values: Sequence[bytes | str | None], wait: Wait) -> Row:
        with failures():
            cursor = self.connection.cursor()
            named = {str(number): value for number, value in enumerate(values, start=1)}
            text = re.sub(r"\$(\d+)", r"%(\1)s", statement.replace("%", "%%")) if named else statement
            cursor.execute(text, named or None)
            self.finish(wait)
            return tuple(map(plain, (cursor.fetchone() if cursor.description else None) or ()))

    def finish(self, wait: Wait) -> None:
        with failures():
            while (state := self.connection.poll()) != extensions.POLL_OK:
                wait(state == extensions.POLL_WRITE)  # until the socket is writable if true, or else readable
        while self.connection.notices:
            log_notice(self.connection.notices.pop(0))

    def notifications(self) -> list[str]:
        with failures():
            self.connection.poll()
        notes, self.connection.notifies = self.connection.notifies, []
        return [note.payload for note in notes]

    def socket(self) -> int:
        return int(self.connection.fileno())

    def process(self) -> int:
        return int(self.connection.get_backend_pid())

    def is_idle(self) -> bool:
        return not self.connection.closed and not self.connection.isexecuting()

    def close(self) -> None:
        self.connection.close()


@contextmanager
def failures() -> Iterator[None]:
    try:
        yield
    except psycopg2.Error as error:
        message = error.diag.message_primary or str(error)
        raise Failure(message, error.pgcode or "", error.diag.source_file or "") from None


def plain(value: Any) -> Any:
    if isinstance(value, list):
        return list(map(plain, value))
    return bytes(value) if isinstance(value, memoryview) else value
