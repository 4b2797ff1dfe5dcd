"""The package `celeriac` of the pure Python wheel, for systems without a build. Celery's own worker runs there."""

__version__ = "0.4.0"


def install() -> None:
    """Says that the workers of this process are Celery's. It imports nothing of Celery."""
    from .notice import announce

    announce("Celery's worker", may_schedule=True)
