"""Finds the app, as the command `celery` does, and fails as it does."""

import importlib
import traceback

from . import options


class Unusable(Exception):
    """The command line asks for what cannot be: a message, as `click` shows it."""

    def show(self):
        """Prints the message as the command `celery` would."""
        import click

        # Celery's own group is for its usage line; it takes half a second to import, and nobody waits any more.
        group = importlib.import_module("celery.bin.celery").celery
        click.UsageError(str(self), click.Context(group, info_name="celery")).show()


def of(given):
    """The app that a command line names, with the settings that it makes."""
    return configured(find(options.prepare(given)), given)


def configured(app, given):
    for name in ("disable_prefetch", "pool_start_method"):
        if given.get(name) is not None:
            app.conf[f"worker_{name}"] = given[name]
    configure(app, given.get("settings"))
    return app


def find(name):
    """The app of that name, or the default one."""
    from celery._state import get_current_app
    from celery.app.utils import find_app

    if not name:
        return get_current_app()
    try:
        return find_app(name)
    except ModuleNotFoundError as error:
        if error.name != name:
            raise failed(name) from error
        raise Unusable(texts().UNABLE_TO_LOAD_APP_MODULE_NOT_FOUND.format(error.name)) from error
    except AttributeError as error:
        raise Unusable(texts().UNABLE_TO_LOAD_APP_APP_MISSING.format(str(error).capitalize())) from error
    except Exception as error:
        raise failed(name) from error


def failed(name):
    return Unusable(texts().UNABLE_TO_LOAD_APP_ERROR_OCCURRED.format(name, traceback.format_exc()))


def texts():
    """Where Celery keeps its words for this."""
    return importlib.import_module("celery.bin.celery")


def configure(app, settings):
    """Trailing arguments are settings."""
    if not settings:
        return
    try:
        app.config_from_cmdline(settings, namespace="worker")
    except (KeyError, ValueError) as error:
        raise Unusable(f"Unable to parse extra configuration from command line.\nReason: {error}") from error
