"""A Django project that finds duplicates among the names of products (`docs/guides/move-a-task.md`)."""

from .celery import app

__all__ = ["app"]
