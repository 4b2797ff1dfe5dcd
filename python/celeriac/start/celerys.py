"""Runs one of Celery's own commands, such as `inspect` or `shell` (`crates/cli/src/python/celery.rs`).

If the app cannot be loaded or cannot use its broker, `Fallback` runs celeriac's own form of the command instead.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from functools import partial
from typing import Any

from ..compat.limit_options import are_disowned, has_store
from ..compat.own_settings import own_setting
from ..system import module_path

#: The commands that use remote control or events.
BROADCASTING = {"inspect", "control", "status", "events", "flower"}
#: The settings that celeriac's own client assumes.
OWN_CLIENT = {
    "task_serializer": "json",
    "event_serializer": "json",
    "control_exchange": "celery",
    "event_exchange": "celeryev",
}


class Fallback:
    """Hands the command line back to celeriac, which runs it with the broker's URL alone."""

    def __init__(self, program: str, words: tuple[str, ...]) -> None:
        self.program, self.words = program, words
        self.folder, self.environment = os.getcwd(), dict(os.environ)

    def run(self, reason: str = "") -> None:
        """Replaces this process, after a warning with the reason. Returns only if `program` is empty."""
        if self.program:
            if last_line := reason.strip().rpartition("\n")[2]:
                print(f"celeriac: continuing without the app's settings: {last_line}", file=sys.stderr, flush=True)
            os.chdir(self.folder)
            os.execve(self.program, [self.program, "without-app", *self.words], self.environment)


def prepare(own: str, program: str) -> Callable[[], None]:
    """Patches Celery's command to fall back, and returns its main function.

    `own` is the path of celeriac. `program` is the same for the fallback, or empty if the command needs the app.
    """
    fallback = Fallback(program, tuple(sys.argv[1:]))
    # The current folder may have plugins. During these imports it comes last, so it hides none of Celery's modules.
    current = [] if getattr(sys.flags, "safe_path", False) else [os.getcwd()]
    sys.path.extend(current)
    try:
        from celery.__main__ import main
        from celery.worker.control import control_command, inspect_command

        from ..messenger.program import set_program
    except ImportError as error:
        fallback.run(f"{sys.executable} has no Celery ({error}).")
        raise
    set_program(own)  # the program that later messengers run
    # Stubs make Celery accept celeriac's remote control commands. Celery 5.3 lists them during the next import.
    inspect_command(name="cluster", help="Show the leader, the watchers and the members.")(lambda _: None)
    stacks = {"variadic": "ids", "signature": "[id1 [id2 [... [idN]]]]", "help": "Show where the running tasks are."}
    inspect_command(name="stacks", **stacks)(lambda _: None)
    inspect_command(name="pauses", help="Show which queues are paused.")(lambda _: None)
    for name, text in (("pause_queue", "Keep all workers from consuming a queue."), ("resume_queue", "End a pause.")):
        control_command(name=name, args=[("queue", str)], signature="<queue>", help=text)(lambda _: None)
    from celery.bin import celery

    celery.CLIContext = partial(create_context, celery.CLIContext, fallback)
    celery.find_app = partial(find_or_fall_back, celery.find_app, fallback)
    celery.celery.make_context = partial(or_fall_back, celery.celery.make_context, fallback)
    celery.celery.invoke = partial(or_fall_back, celery.celery.invoke, fallback)
    # Removes the entry that was appended above, and puts the folder first, now that Celery is imported.
    for folder in current:
        del sys.path[-1 - sys.path[::-1].index(folder)]
        module_path.add_current_folder()
    return partial(main)


def or_fall_back(step: Callable[..., Any], fallback: Fallback, /, *args: Any, **kwargs: Any) -> Any:
    """Celery reports an app that it cannot load as a usage error. Nothing has been sent by then."""
    import click

    try:
        return step(*args, **kwargs)
    except click.UsageError as error:
        fallback.run(click.unstyle(error.format_message()))
        raise


def find_or_fall_back(find: Callable[[str], Any], fallback: Fallback, name: str) -> Any:
    """Settings often call `sys.exit` for a missing variable."""
    try:
        return find(name)
    except SystemExit as error:
        fallback.run(repr(error))
        raise


def create_context(create: Callable[..., Any], fallback: Fallback, /, *args: Any, **kwargs: Any) -> Any:
    """Wraps `CLIContext`, where the app is first known: adapts the command, or falls back if the broker is unusable."""
    import click

    context, command = create(*args, **kwargs), click.get_current_context().invoked_subcommand
    if command in {"call", "purge"}:  # a guessed queue or key prefix would lose tasks
        fallback.program = ""
    try:
        if command == "purge" and not are_disowned(context.app):  # unless the app turns limits off
            purge = sys.modules["celery.bin.purge"].purge
            purge.callback = partial(purge_with_limited, purge.callback, context.app)
        if command in BROADCASTING:
            if prefers_own_client(context.app):
                fallback.run()
            configure_broadcasts(context.app)
            if fallback.program:
                try_redis_rights(context.app)
        if fallback.program:
            context.app.connection_for_write()  # fails for the parameters that only celeriac's URLs have
    except (Exception, SystemExit) as error:
        fallback.run(repr(error))
        raise
    return context


def purge_with_limited(purge: Callable[..., None], app: Any, /, **options: Any) -> None:
    from ..client.monitor import purge_limited

    queues = set(options["queues"] or app.amqp.queues) - set(options["exclude_queues"] or ())
    purge(**options)
    try:
        app.loader.import_default_modules()
    except Exception as error:
        # Celery's `purge` does not import the tasks, so it works where that fails.
        print(f"The tasks cannot be imported, so any that wait for limits may be left: {error!r}", file=sys.stderr)
    if queues and has_store(app) and not purge_limited(app, queues):  # the tasks in the limit store
        sys.exit("Error: the tasks that wait for their limits are not purged")


def try_redis_rights(app: Any) -> None:
    """Raises if the user lacks a right that only kombu's client needs. After a command is sent, it is too late."""
    with app.connection_for_write() as connection:
        if not (connection.userid or connection.password) or connection.transport.driver_type != "redis":
            return
        from redis.exceptions import NoPermissionError, RedisError

        replies = f"{app.control.mailbox.oid}.reply.{app.conf.control_exchange}.pidbox"
        try:
            # `connection.channel()` would try again and again. In a transaction, BRPOP does not block.
            client = connection.transport.create_channel(connection.transport).client
            client.pipeline().brpop(replies, 1).rpop(replies).script_exists("0" * 40).execute()
        except NoPermissionError:
            raise
        except RedisError:
            return  # Celery's command reports it


def prefers_own_client(app: Any) -> bool:
    """Whether to fall back for Pub/Sub, where kombu's client leaves subscriptions behind and prefixes no topics."""
    return (
        os.environ.get("CELERY_BROKER_URL", "").startswith("gcpubsub:")  # `-b` sets it
        and not own_setting(app, "celeriac_control_url")
        and all(app.conf[name] == value for name, value in OWN_CLIENT.items())
    )


def configure_broadcasts(app: Any) -> None:
    # RabbitMQ may refuse queues that are neither durable nor exclusive, so these become exclusive, as in Celery 5.7.
    for kind in ("control_queue", "event_queue"):
        app.conf[f"{kind}_exclusive"] = not app.conf.get(f"{kind}_durable")
    if url := own_setting(app, "celeriac_control_url"):
        os.environ.update(CELERY_BROKER_URL=url, CELERY_BROKER_READ_URL=url, CELERY_BROKER_WRITE_URL=url)

        def connect(*_: Any, **options: Any) -> Any:
            """The options of the tasks' broker do not apply."""
            return app.amqp.Connection(url, **options)

        app.connection_for_read = app.connection_for_write = app.connection = connect
