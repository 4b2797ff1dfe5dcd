"""`celeriac multi`: Celery's own program (`celery/bin/multi.py`), with nodes that celeriac runs."""

from __future__ import annotations

import os
import re
import shlex
import signal
import sys
from collections.abc import Callable
from functools import partial
from typing import Any

from ..compat import installed, private_names

try:
    from celery.apps import multi as nodes
    from celery.bin import multi
    from celery.utils.nodenames import node_format
except ModuleNotFoundError as error:
    sys.exit(
        f"Error: {sys.executable} has no Celery ({error}).\n"
        "Activate the app's virtual environment, or name its interpreter: --python=PATH."
    )

#: Celery makes a list of each range, so a mistyped number would fill the memory.
MAX_NODES = 10_000

EXAMPLES = """\
stopwait takes the arguments of stop, and waits until the workers have ended.

examples:

    celeriac multi start 3 -A proj -c 4 -Q:1-2 mail --pidfile=run/%n.pid --logfile=log/%n%I.log
    celeriac multi stopwait 3 --pidfile=run/%n.pid"""


class Node(nodes.Node):
    """A worker that celeriac runs. `--executable` stays among its options, and names its Python."""

    def __init__(self, name: str, cmd: str | None = None, *others: Any) -> None:
        command = re.fullmatch(r"(?:-m )?(?:celery|celeriac) (.+)", cmd or "celery worker --detach")
        if not command:
            raise ValueError(f"--cmd must start with 'celery' or '-m celery', got {cmd!r}")
        # Celery inserts the global options after the word `celery`. `_prepare_argv` then removes that word.
        super().__init__(name, f"celery {command[1]}", *others)

    @property
    def pidfile(self) -> str:
        return self.path(super().pidfile)

    def path(self, file: str | None) -> str:
        """A file as the worker sees it: in its working directory, and with `%i` and `%I` replaced."""
        folder = os.path.expanduser(self.expander(self.options.get("--workdir") or ""))
        return str(os.path.join(folder, node_format(file, self.name))) if file else ""

    def start(self, *args: Any, **kwargs: Any) -> Any:
        # The worker reports a missing working directory.
        if os.path.isdir(self.path(".")):
            for file in (self.pidfile, self.path(self.logfile)):
                os.makedirs(os.path.dirname(file) or ".", exist_ok=True)
        sys.stdout.flush()
        return super().start(*args, **kwargs)

    def _setdefaultopt(self, options: dict[str, str], names: list[str], default: str) -> None:
        """Sets a default path. Celery's method also creates its folder, so even `stop` would need to write to /var."""
        if not any(name in options for name in names):
            options[names[0]] = shlex.quote(default)

    def _prepare_argv(self) -> tuple[str, ...]:
        command, *options = super()._prepare_argv()
        return (command.removeprefix("celery "), *options)


class Parser(nodes.MultiParser):
    """Refuses ranges that are too long."""

    def parse(self, p: Any) -> Any:
        ranges = [*p.values, *p.namespaces] if len(p.values) == 1 else []  # Celery expands them only beside one value
        for part in ",".join(ranges).split(","):
            end = re.fullmatch(r"(?:\d+-)?(\d+)", part)
            if end and int(end[1]) > MAX_NODES:
                raise ValueError(f"A range has at most {MAX_NODES} nodes, got {part}")
        return super().parse(p)


class Tool(multi.MultiTool):
    """Reports invalid arguments in one line, where Celery has a traceback or "Invalid command"."""

    MultiParser = Parser
    splash_text = "celeriac multi, with Celery v{version}"

    def call_command(self, command: str, argv: list[str]) -> Any:
        if command in ("expand", "get") and not argv:
            return self.error(f"Error: {command} needs an argument.")
        return super().call_command(command, argv)

    def help(self, *_: str) -> None:
        self.usage()
        self.say(EXAMPLES)

    def _cluster_from_argv(self, argv: list[str], cmd: str | None = None) -> Any:
        try:
            return super()._cluster_from_argv(argv, cmd)
        except (LookupError, TypeError, ValueError) as error:
            self.carp(f"Error: Invalid nodes or options: {error.args[0]}")
            sys.exit(2)


def prepare(celeriac: str, *words: str) -> Callable[[], None]:
    """The arguments are the path of celeriac and the words after `multi`."""
    installed.require(private_names.MULTI)
    Node.executable = shlex.quote(celeriac)
    return partial(main, words)


def main(words: tuple[str, ...]) -> None:
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    nodes.Node = Parser.Node = Node  # before Celery 5.7, the parser ignores its attribute
    tool = Tool(no_color="-C" in words or bool(os.environ.get("NO_COLOR")) or not sys.stdout.isatty())
    try:
        sys.exit(tool.execute_from_commandline(["celeriac multi", *(["help"] if "--help" in words else words)]))
    except (OSError, ValueError) as error:
        sys.exit(f"Error: {error}")
