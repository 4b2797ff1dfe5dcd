"""Classes for the pools that Celery does not have, because its worker takes a class for each name."""

from celery.concurrency import prefork, thread


class Asyncio(thread.TaskPool):
    pass


class Spawn(prefork.TaskPool):
    pass
