"""`python -m celeriac`, in place of `python -m celery`: runs the command, and the app in this interpreter."""

import os
import sys
from importlib import metadata


def command() -> str:
    """The program that was installed with this package. Its folder need not be in PATH."""
    try:
        files = metadata.files("celeriac") or []
    except metadata.PackageNotFoundError:
        files = []
    installed = (str(file.locate()) for file in files if file.name == "celeriac")
    return next(filter(os.path.isfile, installed), "celeriac")


if __name__ == "__main__":
    # Not `--python`, which only the commands for an app take.
    os.environ["CELERY_WORKER_EXECUTABLE"] = sys.executable
    try:
        os.execvp(command(), ["celeriac", *sys.argv[1:]])
    except OSError as error:
        sys.exit(f"Error: cannot run the command celeriac: {error}")
