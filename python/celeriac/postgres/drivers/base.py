"""The interface of a driver. It never blocks, but calls a `Wait`, so that its caller can give up on a silent server."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from logging import getLogger
from typing import Any

logger = getLogger("celeriac.postgres")

Row = tuple[Any, ...]
#: Returns when the socket is readable, or if the argument is true, writable.
Wait = Callable[[bool], None]


class Failure(Exception):
    """An error of the server, with its code and its source file. Without a code, it is one of the connection."""

    def __init__(self, text: str, code: str = "", file: str = "") -> None:
        super().__init__(" ".join(text.split()))
        self.code, self.file = code, file


class Driver(ABC):
    """One connection. It closes when it is collected, but only in the process that has opened it."""

    name: str
    version: str

    @abstractmethod
    def __init__(self, parameters: Mapping[str, str]) -> None:
        """Begins to connect."""

    @abstractmethod
    def log_in(self, wait: Wait) -> None: ...

    @abstractmethod
    def call(self, statement: str, values: Sequence[bytes | str | None], wait: Wait) -> Row:
        """The first row, or an empty one. Bytes are a `bytea`, and the server finds the type of a text."""

    @abstractmethod
    def notifications(self) -> list[str]:
        """The payloads that have arrived."""

    @abstractmethod
    def socket(self) -> int: ...

    @abstractmethod
    def process(self) -> int:
        """The id of the server's process, as the login has reported it. A pooler reports a made-up one."""

    @abstractmethod
    def is_idle(self) -> bool: ...  # no statement is under way

    @abstractmethod
    def close(self) -> None: ...


def log_notice(text: str) -> None:
    if text.startswith("WARNING"):
        logger.warning("PostgreSQL says: %s", " ".join(text.split()))
