"""celeriac's commands within Celery's, for a program that configures its app and then runs Celery's command."""

from __future__ import annotations

from typing import Any

import click
from celery.bin.base import handle_preload_options


class Check(click.Command):
    """Its options are the worker's, which are read later."""

    def parse_args(self, context: Any, words: list[str]) -> list[str]:
        context.args = words
        return words

    def invoke(self, context: Any) -> None:
        from . import check

        check.run_with(context.obj.app, context.args)


@click.pass_context
@handle_preload_options
def run_client(context: Any, /, **_: Any) -> None:
    from .beat import run_client

    run_client(context.obj.app, [context.command.name, *context.args])


def client(name: str, text: str) -> Any:
    settings = {"ignore_unknown_options": True, "allow_extra_args": True}
    return click.Command(name, settings, run_client, help=text, add_help_option=False)


def add_to(group: Any) -> None:
    """A plugin's command of the same name stays."""
    for command in (
        Check("check", help="Report whether celeriac's worker would work."),
        Check("check-worker", hidden=True),
        client("export-config", "Write the settings to a file for Rust programs."),
        client("failed", "List, show, retry or delete failed tasks."),
        client("limits", "Show or return the tasks that wait for their limits."),
        client("monitor", "Show the cluster in a browser."),
        client("show", "Show what a task does, what waits, and what is slow."),
        client("schedule", "List, pause, resume or run periodic tasks."),
    ):
        group.commands.setdefault(command.name, command)
