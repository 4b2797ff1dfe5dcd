"""Sends tasks and awaits their results without blocking the event loop. Celery's workers may run the tasks."""

from .sending import send
from .waiting import wait

__all__ = ["send", "wait"]
