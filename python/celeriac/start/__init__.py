"""The three ways to start a worker. Each ends in Celery's `Worker.start`, which `main/worker.py` replaces.

| way | modules |
|---|---|
| `celeriac -A proj worker` | `launch`, then `command` |
| `celeriac run COMMAND` | `sitecustomize`, then `hook` |
| `celeriac.install()` | `hook` |
"""

from . import importer

importer.install()
