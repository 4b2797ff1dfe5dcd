"""Runs the example app with the installed command, on systems that have no Rust for `cargo xtask dist`.

With `--hand-over`, the worker must be Celery's. Without it, the worker must be celeriac.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

APP = Path(__file__).resolve().parents[2] / "examples/python_app/words.py"
#: Celery's pool prefork does not work on Windows.
POOL = "solo" if sys.platform == "win32" else "prefork"
START_SECONDS = 120


def count_words(folder: Path, log: Path) -> list[str]:
    """What the app's client prints, while a worker runs."""
    shutil.copy(APP, folder)
    (folder / "text").write_text("root leaf root")
    with log.open("w") as output:
        command = ["celeriac", "-A", "words", "worker", "-l", "info", "-P", POOL]
        worker = subprocess.Popen(command, cwd=folder, stdout=output, stderr=output)
    try:
        deadline = time.monotonic() + START_SECONDS
        while b" ready." not in log.read_bytes():
            if worker.poll() is not None or time.monotonic() > deadline:
                sys.exit("the worker has not started")
            time.sleep(0.1)
        return subprocess.check_output([sys.executable, APP.name, "text"], cwd=folder, text=True).split()
    finally:
        worker.terminate()
        worker.wait(START_SECONDS)
        print(log.read_text(errors="replace"))


def main() -> None:
    folder = Path(tempfile.mkdtemp())
    log = folder / "log"
    counted = count_words(folder, log)
    if counted != ["2", "root", "1", "leaf"]:
        sys.exit(f"the app printed {counted}")
    if (b"celeriac: handing over" in log.read_bytes()) != ("--hand-over" in sys.argv):
        sys.exit("the wrong worker has run")


if __name__ == "__main__":
    main()
