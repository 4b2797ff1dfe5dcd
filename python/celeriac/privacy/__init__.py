"""Keeps Celery and kombu from giving secrets away. Importing the package installs this, before or after Celery.

passwords    settings and statistics show no password of a URL
servers      a password goes only to the server that the URL names
files        other users cannot read new files that have arguments
"""

from ..compat import imports
from . import files, passwords, servers


def install() -> None:
    for part in (files, passwords, servers):
        imports.install(part.CHANGES)
