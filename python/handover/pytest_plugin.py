"""`pytest --celeriac`. A project's configuration may have it, so the tests run, with Celery's worker."""

from typing import Any


def pytest_addoption(parser: Any) -> None:
    parser.addoption("--celeriac", action="store_true", help="only awaits eager tasks: this system has no celeriac")
    parser.addoption("--celeriac-interrupt", action="store_true", help="interrupt resumable tasks after each item")


def pytest_configure(config: Any) -> None:
    if config.getoption("celeriac_interrupt"):
        from .resumable.pytest_option import Interruptions

        config.pluginmanager.register(Interruptions(config))
    if config.getoption("celeriac"):
        from .coroutines import await_eager_tasks

        config.add_cleanup(await_eager_tasks())


def pytest_terminal_summary(terminalreporter: Any, config: Any) -> None:
    if config.getoption("celeriac"):
        terminalreporter.write_line("celeriac: this system has no build, so the workers were Celery's", yellow=True)
