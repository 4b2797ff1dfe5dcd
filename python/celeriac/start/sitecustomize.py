"""Calls `celeriac.install()` in every interpreter that `celeriac run` starts. `PYTHONPATH` has it under two names.

Python imports it as `sitecustomize`, unless a launcher has put its own module of that name first. In that case the
program imports it as `celery`, from the folder `fallback` of the zip.
"""


def install_celeriac() -> None:  # pragma: no cover
    """Leaves no other global names, because a launcher may execute this file in its own module."""
    import os
    import sys
    from zipimport import zipimporter

    is_fallback = __name__ == "celery"
    archive = __file__.rpartition("/fallback/")[0] if is_fallback else os.path.dirname(__file__)
    # A command may start other interpreters, which can be too old for the package.
    is_supported = sys.version_info >= (3, 9)
    if is_supported or is_fallback:
        sys.path[:] = [entry for entry in sys.path if entry != archive + "/fallback"]
    if is_supported:
        importer = type(sys)("importer")
        exec(zipimporter(archive).get_data("celeriac/start/importer.py"), vars(importer))
        importer.install(archive)
        __import__("celeriac").install()
    elif is_fallback:
        sys.stderr.write("celeriac: cannot take over in " + sys.executable + ": it is older than Python 3.9.\n")

    # The module that this one hides: Celery, or the `sitecustomize` of a distribution or an instrumentation.
    own = sys.modules.pop(__name__)
    sys.path[:] = [entry for entry in sys.path if entry != archive]
    try:
        __import__(__name__)
    except ImportError as error:
        if is_fallback or error.name != __name__:
            raise
    finally:
        sys.path.insert(len(sys.path) if is_fallback else 0, archive)
        sys.modules.setdefault(__name__, own)


install_celeriac()  # pragma: no cover
