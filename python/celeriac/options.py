"""The start message: the command line as the messenger has parsed it.

What was not given is absent. All names are those of Celery's own options, with underscores:

=================  ==============================================================================================
``argv``           the whole command line as the app shall see it: ``["celery", "-A", "proj", "worker", ...]``
global             ``app``, ``broker``, ``result_backend``, ``loader``, ``config``, ``workdir``, ``skip_checks``,
                   ``no_color``, ``quiet``
daemon             ``logfile``, ``pidfile``, ``uid``, ``gid``, ``umask``; ``detach``: no terminal from the start on
worker             the other options of Celery's command `worker`, as text or as values
``settings``       trailing configuration arguments: ``["worker.prefetch_multiplier=1", ...]``
``user``           what the messenger did not know: options that the app itself adds, unparsed
=================  ==============================================================================================
"""

import os
import sys

from .system import module_path

#: Global options: their environment variables, and the one by which Celery hands them to the app.
GLOBAL = {
    "app": (("APP", "CELERY_APP"), None),
    "broker": (("BROKER_URL", "CELERY_BROKER"), "CELERY_BROKER_URL"),
    "result_backend": (("RESULT_BACKEND", "CELERY_RESULT_BACKEND"), "CELERY_RESULT_BACKEND"),
    "loader": (("LOADER", "CELERY_LOADER"), "CELERY_LOADER"),
    "config": (("CONFIG_MODULE", "CELERY_CONFIG"), "CELERY_CONFIG_MODULE"),
    "skip_checks": (("SKIP_CHECKS", "CELERY_SKIP_CHECKS"), "CELERY_SKIP_CHECKS"),
}


def prepare(options):
    """Makes this process look like ``celery ... worker``; returns the app's name, if one is given."""
    if options.get("workdir"):
        os.chdir(options["workdir"])
    first = 0 if sys.argv[0] == "-c" else 1
    sys.argv[first:] = options["argv"][first:]
    module_path.add_current_folder()
    given = {name: options.get(name) or first_of(variables) for name, (variables, _) in GLOBAL.items()}
    for name, (_, variable) in GLOBAL.items():
        if variable and given[name]:
            os.environ[variable] = "true" if name == "skip_checks" else given[name]
    return given["app"]


def first_of(variables):
    return next(filter(None, map(os.environ.get, variables)), None)
