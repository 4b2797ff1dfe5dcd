"""`python -m celeriac`, in place of `python -m celery`: runs the command, and the app in this interpreter."""

import os
import sys

from .messenger.program import find_program

if __name__ == "__main__":
    # Not `--python`, which only the commands for an app take.
    os.environ["CELERY_WORKER_EXECUTABLE"] = sys.executable
    try:
        os.execvp(find_program(), ["celeriac", *sys.argv[1:]])
    except OSError as error:
        sys.exit(f"Error: cannot run the command celeriac: {error}. Install it again, or add its folder to PATH.")
