"""Does something at the end of the process."""

import atexit
import os
from pathlib import Path

from celery import Celery

app = Celery("ending", broker="memory://")
own = os.getpid()


@atexit.register
def end():
    where = "in the main process" if own == os.getpid() else "elsewhere"
    Path(os.environ["RESULTS"], "atexit").write_text(where)
