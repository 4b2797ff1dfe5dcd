"""The command: `cargo xtask parity` starts the servers, and calls this with their addresses."""

from __future__ import annotations

import argparse
import sys
import time
from pathlib import Path
from tempfile import TemporaryDirectory

from parity import table
from parity.broker import Broker
from parity.play import play_all
from parity.site import Servers
from parity.situations import SITUATIONS


def main() -> int:
    parser = argparse.ArgumentParser(prog="cargo xtask parity", description="Compares celeriac with Celery's worker.")
    parser.add_argument("--only", metavar="AREA", help="an area, a part of titles, or the name of a worker")
    parser.add_argument("--write", action="store_true", help="write parity/observed.md and docs/reference/semantics.md")
    parser.add_argument("--all", action="store_true", help="print what is the same, too")
    parser.add_argument("--keep", type=Path, metavar="FOLDER", help="keep the workers' logs there")
    parser.add_argument("--without-fast-paths", action="store_true", help="run celeriac with Celery's own functions")
    for name in ("--broker", "--management", "--backend", "--celeriac"):
        parser.add_argument(name, required=True, help=argparse.SUPPRESS)
    options = parser.parse_args()
    areas = {each.area for each in SITUATIONS}
    chosen = SITUATIONS
    if options.only in areas:
        chosen = [each for each in SITUATIONS if each.area == options.only]
    elif options.only:
        chosen = [each for each in SITUATIONS if options.only in each.title or options.only == each.worker.name]
    if not chosen:
        parser.error(f"no such area: {options.only}; there are {', '.join(sorted(areas))}")
    if options.write and options.only:
        parser.error("the page is written as a whole")
    begun = time.monotonic()
    with TemporaryDirectory(prefix="parity-") as folder:
        broker = Broker(options.broker, options.management)
        files = options.keep or Path(folder)
        settings = ("--", "celeriac_fast_paths=(bool)false") if options.without_fast_paths else ()
        servers = Servers(broker, options.backend, sys.executable, options.celeriac, files.resolve(), settings)
        seen = play_all(chosen, servers)
    rows = table.rows(chosen, seen)
    print(table.report(rows, options.all))
    print(f"\n{len(rows)} situations in {time.monotonic() - begun:.0f} s")
    is_wrong = any(row.is_wrong for row in rows)
    if options.write and not is_wrong:
        table.write(rows, broker.version)
    # A part of an area is no section of the page.
    changes = table.changes(rows) if options.only in (None, *areas) else ""
    if changes:
        print("The written outcomes differ. Check the changes, then run `cargo xtask parity --write`:")
        print(changes)
    return int(is_wrong or bool(changes))


if __name__ == "__main__":
    sys.exit(main())
