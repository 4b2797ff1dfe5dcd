"""`celeriac run` puts this module first in `PYTHONPATH`, so that every interpreter imports it at its start."""

import os
import sys


def import_hidden_module() -> None:
    """Imports the `sitecustomize` that this one hides, such as that of a distribution or of an instrumentation."""
    own, path = sys.modules.pop(__name__), sys.path[:]
    sys.path[:] = [entry for entry in path if entry != os.path.dirname(__file__)]
    try:
        __import__(__name__)
    except ImportError as error:
        if error.name != __name__:
            raise
    finally:
        sys.path.insert(0, os.path.dirname(__file__))
        sys.modules.setdefault(__name__, own)


# A command may start other interpreters, which can be too old for the package.
if sys.version_info >= (3, 9):  # noqa: UP036
    import celeriac

    celeriac.install()
import_hidden_module()
