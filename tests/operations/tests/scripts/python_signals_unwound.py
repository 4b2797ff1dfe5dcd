import time
from pathlib import Path


@app.task
def long():
    Path("begun").touch()
    try:
        time.sleep(60)
    finally:
        Path("unwound").touch()
