"""A script for `python -c`: exits with 42 if Celery is missing (`crates/python/src/host/find.rs`).

The interpreter may be too old for the package, so this runs without it. It does not import Celery.
"""

import sys


def has_celery() -> bool:
    # An app's `celery.py` in the current folder does not count.
    sys.path[:] = filter(None, sys.path)
    from importlib.util import find_spec

    return find_spec("celery") is not None


if __name__ == "__main__":
    sys.exit(0 if has_celery() else 42)
