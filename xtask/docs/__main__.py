"""The command: `python3 -m xtask.docs`."""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

from . import checks, tutorial
from .commands import check_commands
from .run import run

CHECKS = (
    checks.check_links,
    checks.check_summary,
    checks.check_readme,
    checks.check_budget,
    checks.check_paths,
    checks.check_words,
    checks.check_log_lines,
    check_commands,
    tutorial.check_example,
)


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python3 -m xtask.docs", description="Checks README.md and the pages in docs/."
    )
    parser.add_argument("--run", type=Path, metavar="FOLDER", help="also run snippets, with a build: target/debug")
    parser.add_argument("--write", action="store_true", help="first copy the Rust tutorial to examples/tutorial.rs")
    options = parser.parse_args()
    if options.write:
        tutorial.write_example()
    wrong = [problem for check in CHECKS for problem in check()]
    if options.run and not wrong:
        wrong = list(run(options.run.resolve()))
    for problem in wrong:
        print(problem, file=sys.stderr)
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())
