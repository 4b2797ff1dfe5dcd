"""`python -m celeriac`, in place of `python -m celery`: runs the command, and the app in this interpreter."""

import os
import sys

from .messenger.program import find_program
from .system.marks import mark_as_module

if __name__ == "__main__":
    mark_as_module(sys.executable)
    try:
        os.execvp(find_program(), ["celeriac", *sys.argv[1:]])
    except OSError as error:
        sys.exit(f"Error: cannot run the command celeriac: {error}. Install it again, or add its folder to PATH.")
