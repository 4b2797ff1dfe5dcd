"""The script that installs the schema. `crates/postgres/src/schema.rs` builds the same."""

from __future__ import annotations

import pkgutil
import re

#: The version that this client installs. `sql/install.sql` has the same number.
VERSION = 1


def installation() -> str:
    """One statement, in which `@schema@` stands for the schema."""
    return re.sub(r"@include (\S+)\n", lambda line: f"{read(line[1])}\n", read("install.sql"))


def read(name: str) -> str:
    """The package may be in a zip."""
    return (pkgutil.get_data(__name__, f"sql/{name}") or b"").decode()
