"""Sends tasks and awaits their results without blocking the event loop. Celery's workers may run the tasks."""

from .sending import send
from .transactions import send_in
from .waiting import wait

__all__ = ["send", "send_in", "wait"]
