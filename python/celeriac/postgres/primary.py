"""Finds the primary of an address, and makes sure of its schema (`crates/postgres/src/link/target.rs`)."""

from __future__ import annotations

import math
import re
import sys
from time import monotonic

from . import drivers, schema
from .address import Address
from .errors import Lost, Refused
from .hosts import attempts
from .link import Link
from .waiting import LIMIT

OLDEST_SERVER = 13
#: Other processes may be installing the schema too, and a table may be locked.
SCHEMA_TIMEOUT = 60.0

FACTS = """SELECT current_setting('transaction_read_only') = 'on', current_setting('server_version_num')::integer,
    pg_backend_pid(), extract(epoch FROM pg_postmaster_start_time())::float8"""
#: Turns the session's timeouts off. One could fail a commit that then succeeds, and the message would be sent twice.
NO_LIMITS = """SELECT set_config(name, '0', false)
    FROM unnest('{statement_timeout, transaction_timeout}'::text[]) AS name WHERE current_setting(name, true) <> '0'"""
#: The texts of a refused login, for which libpq gives no code. A refusal in another language counts as an outage.
REFUSALS = re.compile(
    r'authentication failed|no password supplied|" does not exist|no such (database|user)|unsupported startup parameter'
    r"|invalid (\w+ value|connection option)|could not match \d+ "
)

#: The `place` (URL and schema) of each schema that this process or its parent has seen. If one of these is missing
#: later, it is not reinstalled: a restore may be running.
seen: set[tuple[str, str]] = set()


def connect(address: Address, has_logged_in: bool) -> Link:
    """Connects to the primary. With `has_logged_in`, a refused login is retried: the password may be changing."""
    link = find(address, has_logged_in)
    try:
        install(link)
    except BaseException:
        link.close()
        raise
    link.is_forgotten = is_forgotten
    return link


def find(address: Address, has_logged_in: bool) -> Link:
    # A missing driver is refused even while no host has an address.
    drivers.installed()
    reasons: list[str] = []
    for parameters in attempts(address, reasons):
        try:
            return examine(Link(address, parameters))
        except Lost as error:
            reasons.append(str(error))
    reason = "; ".join(dict.fromkeys(reasons))
    if not has_logged_in and all(map(REFUSALS.search, reasons)):
        raise address.refusal(reason)
    raise Lost(f"Cannot connect to the broker {address}: {reason}")


def examine(link: Link) -> Link:
    deadline = monotonic() + link.address.connect_timeout
    is_read_only, version, process, link.server_started = link.call(FACTS, deadline=deadline)
    if is_read_only:
        link.close()
        raise Lost(f"{link.host} is a standby, or only allows reading")
    if version < OLDEST_SERVER * 10_000:
        link.close()
        raise link.address.refusal(f"celeriac needs PostgreSQL {OLDEST_SERVER} or newer")
    link.process = process if process == link.driver.process() else None  # the ids differ behind a pooler
    if link.process:  # behind a pooler, it would change the sessions of others
        link.call(NO_LIMITS, deadline=deadline)
    return link


def install(link: Link) -> None:
    address = link.address
    has_seen = address.place in seen or is_of_running_task(address)
    # `False` says that no user has asked for the installation. The step is "ready" if nothing is to be done.
    step, reason, _ = link.call(schema.script("state.sql"), has_seen, False, deadline=monotonic() + SCHEMA_TIMEOUT)
    if step == "refuse":
        raise address.refusal(reason)
    if step == "wait":
        raise Lost(f"Cannot use the broker {address} yet: {reason}")
    if step == "install":
        token = LIMIT.set(math.inf)  # under the caller's short deadline, each attempt would be cut off and start over
        try:
            link.call(schema.script("install.sql"), deadline=monotonic() + SCHEMA_TIMEOUT)
        finally:
            LIMIT.reset(token)
    seen.add(address.place)


def is_of_running_task(address: Address) -> bool:
    """Whether this is the broker of the running task. Its worker has seen the schema, perhaps in another process."""
    celery = sys.modules.get("celery")
    task = celery and celery.current_app.current_worker_task
    if not task or task.request.is_eager:
        return False
    own = getattr(task.app.connection_for_read().transport, "address", None)
    return isinstance(own, Address) and own.place == address.place


def is_forgotten(link: Link) -> bool:
    """Whether a silent link's call is lost: a primary answers, but has restarted or runs nothing for that link."""
    try:
        other = find(link.address, has_logged_in=True)
        try:
            if other.server_started != link.server_started:
                return True
            deadline = monotonic() + link.address.connect_timeout
            return not other.call("SELECT @schema@.is_at_work($1)", link.process, deadline=deadline)[0]
        finally:
            other.close()
    except (Lost, Refused):
        return False
