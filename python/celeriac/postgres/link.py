"""One connection to the server, for one caller at a time.

Each call is one unnamed statement outside a transaction, so a pooler may give it any server process.
"""

from __future__ import annotations

import math
import os
from collections.abc import Callable, Mapping
from time import monotonic
from typing import Any

from kombu.exceptions import ChannelError

from . import drivers
from .address import Address
from .drivers.base import Failure, Row
from .errors import Lost, Overdue
from .waiting import LIMIT, wait

#: While a call gets no answer, a second connection probes the server. The pause before each probe doubles.
FIRST_PAUSE = 10.0
LONGEST_PAUSE = 30.0
#: How long a call still waits after the probe got an answer, because the server may just have resumed from a freeze.
HEAD_START = 2.0
#: The SQLSTATEs that end the link: a standby (25006), a missing schema (3F, 42), a lost connection (08) or a shutdown
#: (57P). A new connection then looks for a primary that has the schema.
ENDS = ("25006", "3F000", "42P01", "42P10", "42883", "08", "57P")
#: An exceeded limit (class 54) from these source files of the server concerns its own state, and not the message.
SERVER_LIMITS = ("varsup.c", "multixact.c", "md.c", "bufmgr.c")
MIGRATE = "`celeriac postgres migrate --sql` prints what an administrator has to run"
#: Without this beginning, Pgpool-II may send a query to a standby.
ON_PRIMARY = "/*NO LOAD BALANCE*/ "


class Link:
    def __init__(self, address: Address, parameters: Mapping[str, str]) -> None:
        """Logs in to one host."""
        self.address = address
        self.pid = os.getpid()
        self.host = ":".join(filter(None, map(parameters.get, ("host", "port")))) or "the server"
        #: The server's process, unless a pooler hides it.
        self.process: int | None = None
        self.server_started = 0.0  # `primary.connect` sets it, so that the probe recognizes a restart
        #: The probe, which `primary.connect` sets: whether the server answers others, but runs no call of this link.
        self.is_forgotten: Callable[[Link], bool] = lambda _: False
        #: Gets the payload of each notification, if the connection listens between its calls (`results/watch.py`).
        self.on_notification: Callable[[str], None] | None = None
        try:
            self.log_in(parameters, monotonic() + address.connect_timeout)
        except Failure as failure:
            raise Lost(str(failure)) from None

    def log_in(self, parameters: Mapping[str, str], deadline: float) -> None:
        def await_login(writes: bool) -> None:  # with `writes`, the driver also waits to send
            if not self.wait(deadline - monotonic(), writes):
                raise Lost(f"{self.host} has not answered for {self.address.connect_timeout:g} s")

        self.driver = drivers.installed()(parameters)
        try:
            self.driver.log_in(await_login)
        except BaseException:
            self.close()
            raise

    def call(self, sql: str, *values: Any, deadline: float = math.inf) -> Row:
        """The first row of a statement in which `@schema@` stands for the schema. Without a row, it is empty."""
        statement = ("" if sql.startswith("CALL") else ON_PRIMARY) + sql.replace("@schema@", f'"{self.address.schema}"')
        encoded = [encode(value) for value in values]
        try:
            row = self.driver.call(statement, encoded, lambda writes: self.await_server(deadline, writes))
        except Failure as failure:
            raise self.judge(failure) from None
        except BaseException:
            # Also after a signal's exception: the next caller must not get this answer.
            self.close()
            raise
        self.pass_notifications()  # the driver may have read them with the answer
        return row

    def await_server(self, deadline: float, writes: bool) -> None:
        """Waits until the deadline, or until the server has forgotten the call (`crates/postgres/src/link/silence.rs`).

        It gives up no sooner, because a silent server may still store a message that the caller would send again.
        """
        pause, began = FIRST_PAUSE, monotonic()
        while not self.wait(min(pause, deadline - monotonic()), writes):
            if monotonic() >= deadline:
                raise Lost(f"The broker {self.address} has not answered in time")
            if self.is_forgotten(self) and not self.wait(HEAD_START, writes):
                silence = f"it answers others, but not this connection for {monotonic() - began:.0f} s"
                raise Lost(f"Lost the broker {self.address}: {silence}")
            pause = min(2 * pause, LONGEST_PAUSE)

    def wait(self, timeout: float, writes: bool) -> bool:
        """Whether the socket is ready in time. Raises `Overdue` at `LIMIT`, the deadline of the calling context."""
        left, fds = LIMIT.get() - monotonic(), [self.driver.socket()]
        is_ready = wait(fds, min(timeout, left), fds if writes else [])
        if not is_ready and left < timeout:
            raise Overdue
        if os.getpid() != self.pid:  # a greenlet has survived a fork
            raise Lost("This connection belongs to the parent process")
        return is_ready

    def judge(self, failure: Failure) -> Exception:
        """The exception for an SQLSTATE: `Refused` for rights, `ChannelError` for bad data, or else `Lost`."""
        code = failure.code
        if not code or code.startswith(ENDS):
            self.close()
        if not code:
            return Lost(f"Lost the broker {self.address}: {failure}")
        if code == "42501":  # insufficient privilege
            return self.address.refusal(f"{failure}; {MIGRATE}")
        if code.startswith("22") or (code.startswith("54") and failure.file not in SERVER_LIMITS):  # 22 is bad data
            return ChannelError(f"The broker {self.address} does not accept this: {failure}")  # type: ignore[no-any-return]
        return Lost(f"The broker {self.address} has failed: {failure}")

    def is_open(self) -> bool:
        """Whether it can take a call. An idle connection that gets anything but notifications is being closed."""
        # It is not idle if a signal's exception has ended a call before `call` could close it.
        while self.driver.is_idle():
            if not wait([self.driver.socket()], 0):
                return True
            if not self.on_notification:
                break
            if not self.pass_notifications():  # it was the server's last error, which no later caller would see
                self.close()
        return False

    def pass_notifications(self) -> bool:
        """Whether any have arrived."""
        if not self.on_notification:
            return False
        try:
            payloads = self.driver.notifications()
        except Failure:
            self.close()
            return False
        for payload in payloads:
            self.on_notification(payload)
        return bool(payloads)

    def notifications(self) -> list[str]:
        try:
            return self.driver.notifications()
        except Failure as failure:
            raise Lost(f"Lost the broker {self.address}: {failure}") from None

    def close(self) -> None:
        if os.getpid() == self.pid:
            self.driver.close()


def encode(value: Any) -> bytes | str | None:
    """Bytes go as they are, and all else in PostgreSQL's text format."""
    if value is None or isinstance(value, bytes):
        return value
    if isinstance(value, list):
        quoted = (None if item is None else str(item).replace("\\", "\\\\").replace('"', '\\"') for item in value)
        value = "{" + ",".join("NULL" if item is None else f'"{item}"' for item in quoted) + "}"
    text = str(value)
    if "\0" in text:  # libpq would end the text there
        raise ChannelError(f"PostgreSQL takes no name with a null character, such as {text[:100]!r}")
    return text
