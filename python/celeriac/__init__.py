"""The Python side of celeriac's worker. `docs/internals/python-host.md` describes the design.

PYTEST_DONT_REWRITE: pytest would warn that `celeriac run` has imported the package of a plugin.
"""

__version__ = "0.4.0"


def install() -> None:
    """Makes celeriac run every Celery worker and scheduler that this process creates from now on.

    Call it before `app.worker_main()`, `app.start()`, `app.Worker()` or Celery's click command. It imports nothing of
    Celery, so it may come before the patches of gevent or eventlet.
    """
    from .start import program

    program.install()
