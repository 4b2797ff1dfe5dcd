"""Has a process send its workflows to PostgreSQL in batches. This wheel has no fast paths to add to that."""

from .compat import imports
from .postgres.batches import workflows


def install() -> None:
    imports.install({"celery.canvas": workflows.change_canvas})
