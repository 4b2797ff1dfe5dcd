"""The private names of Celery, its libraries and Python that each feature uses. `installed.py` checks them.

A name is listed under a module whose source has it. `xtask/private_names.py` keeps this list complete.
"""

from __future__ import annotations

from typing import NamedTuple


class Feature(NamedTuple):
    #: Its name in errors and warnings.
    title: str
    #: The files that may use its names, by the starts of their paths.
    files: tuple[str, ...]
    #: The names of each module, with spaces between them.
    names: dict[str, str]


# A process stops if it needs one of these features, and a name is missing.

WORKER = Feature("a worker", ("",), {
    "atexit": "_run_exitfuncs",
    "billiard.common": "_should_have_exited _shutdown_cleanup",
    "billiard.pool": "_do_exit _make_child_methods",
    "billiard.process": "_bootstrap",
    "celery._state": "_get_active_apps _get_current_app _set_task_join_will_block _task_stack",
    "celery.app.base": "_fixups _tasks",
    "celery.app.task": "_backend",
    "celery.app.trace": "__trace__ _loc _localized",
    "celery.apps.worker": "_custom_logging _isatty",
    "celery.backends.base": "__header__ _call_task_errbacks",
    "celery.bootsteps": "_debug _finalize_steps",
    "celery.canvas": "_apply_tasks _chain _chord",
    "celery.local": "_get_current_object",
    "celery.utils.dispatch.signal": "_connect_signal",
    "celery.worker.request": "_announce_cancelled _announce_revoked _context",
    "celery.worker.worker": "_conninfo",
    "kombu.connection": "_init_params",
    "kombu.messaging": "_publish",
    "kombu.resource": "_dirty",
    "kombu.serialization": "_decoders",
    "threading": "_is_owned _register_atexit",
})  # fmt: skip
SPAWN_POOL = Feature("the pool spawn", ("process.py",), {"billiard.util": "_args_from_interpreter_flags"})
GREEN_POOLS = Feature("gevent and eventlet", ("pools/green/", "system/green.py"), {
    "celery.app.autoretry": "_orig_run",
    "kombu.utils.eventio": "_select _selectf",
})  # fmt: skip
ASYNCIO_POOL = Feature("the pool asyncio", ("coroutines/hooks.py", "pools/loop_watch.py"), {
    "asyncio.events": "_context _run",
    "celery.utils.dispatch.signal": "_live_receivers",
})  # fmt: skip
OWN_CLASSES = Feature("an app's own Request, Strategy or pool class", ("pools/celery_pool.py", "system/green.py"), {
    "celery.worker.request": "__optimize__ _already_cancelled _already_revoked",
    "celery.worker.strategy": "_limit_post_eta _limit_task",
    "kombu.asynchronous.semaphore": "_waiting",
    "kombu.utils.eventio": "_select _selectf",
})  # fmt: skip
COROUTINES = Feature("`async def` tasks", ("coroutines/", "pools/sharing.py"), {
    "celery._state": "_tls",
    "asyncio.events": "_get_running_loop _run _set_running_loop",
    "asyncio.futures": "_callbacks",
    "asyncio.tasks": "_enter_task _leave_task",
    "celery.app.autoretry": "_orig_run",
    "celery.app.trace": "trace_task",
    "celery.backends.base": "_call_task_errbacks",
    "celery.utils.dispatch.signal": "_live_receivers",
    "celery.utils.threads": "__ident_func__ __storage__ _local",
    "django.utils.connection": "_connections",
})  # fmt: skip
RESUMABLE_TASKS = Feature("resumable tasks", ("resumable/", "compat/side_results.py"), {
    "asyncio.events": "_get_running_loop",
    "celery.app.autoretry": "_orig_run",
    "celery.backends.base": "_forget",
})  # fmt: skip
QUERYSET_LOOPS = Feature("resumable loops over Django's querysets", ("resumable/",), {
    "django.db.models.query": "_iterable_class _result_cache",
})  # fmt: skip
SELECT_LOOPS = Feature("resumable loops over SQLAlchemy's selects", ("resumable/",), {
    "sqlalchemy.engine.result": "_unique_filter_state",
    "sqlalchemy.sql.base": "_with_options",
    "sqlalchemy.sql.elements": "_label_reference _textual_label_reference",
    "sqlalchemy.sql.selectable": "_distinct _distinct_on _group_by_clauses _has_row_limiting_clause _having_criteria "
                                 "_order_by_clauses _where_criteria",
})  # fmt: skip
AIO = Feature("celeriac.aio", ("aio/", "compat/signatures.py"), {
    "celery.app.base": "_get_backend _local",
    "celery.backends.database.session": "_engines",
    "celery.backends.redis": "_create_client",
    "celery.backends.base": "_get_task_meta_for",
    "celery.canvas": "_type",
    "celery.result": "_cache _to_remote_traceback",
    "redis.connection": "_sock",
})  # fmt: skip
POSTGRES_RESULTS = Feature("results in PostgreSQL", ("postgres/results/",), {
    "celery.backends.base": "_delete_group _ensure_not_eager _forget _get_result_meta _get_task_meta_for "
                            "_restore_group _save_group _store_result",
    "celery.result": "_cache _maybe_set_cache",
    "celery.utils.functional": "_regen",
})  # fmt: skip
REDIS_CLUSTER = Feature("a Redis Cluster", ("redis/",), {
    "celery.backends.base": "_add_global_keyprefix",
    "celery.backends.redis": "_get_client _params_from_url _pubsub _reconnect_pubsub",
    "kombu.transport.redis": "_brpop_read _closing _connparams _create_client _get_client _size",
    "redis.connection": "_connect",
})  # fmt: skip
CONSUMER_STEPS = Feature("consumer bootsteps", ("steps/",), {
    "celery.app.control": "_request",
    "celery.worker.consumer.gossip": "_call_handlers",
})  # fmt: skip
SCHEDULER = Feature("the scheduler", ("beat/",), {
    "celery.beat": "_do_sync _heap _store",
    "kombu.messaging": "_publish",
})  # fmt: skip
MULTI = Feature("the command multi", ("start/multi.py",), {
    "celery.apps.multi": "_prepare_argv _setdefaultopt",
    "celery.bin.multi": "_cluster_from_argv",
})  # fmt: skip
CHECK = Feature("the command check", ("check/",), {
    "celery.backends.redis": "_chord_zset _create_client",
    "kombu.serialization": "_encoders",
    "kombu.transport.redis": "_q_for_pri",
    "redis.connection": "_sock",
})  # fmt: skip
TESTING = Feature("a worker in a test", ("testing/",), {
    "celery.backends.cache": "_DUMMY_CLIENT_CACHE",
    "celery.contrib.testing.worker": "_start_worker_thread",
    "kombu.transport.virtual.base": "_delete _get _has_queue _lookup _new_queue _purge _put _queue_bind _size",
    "kombu.transport.virtual.exchange": "_put_fanout",
})  # fmt: skip

# A worker warns, and goes on without these.

CHORD_GUARD = Feature("the guard of chords", ("guards/backend.py", "guards/chords.py"), {
    "celery.backends.base": "chord_error_from_stack mark_as_done mark_as_failure",
    "celery.backends.redis": "_chord_zset",
})  # fmt: skip
REPEATED_STEPS = Feature("the marks of repeated steps", ("guards/repeats.py",), {
    "celery.app.task": "_get_exec_options",
    "celery.canvas": "_merge",
})  # fmt: skip
SENTINEL = Feature("following Sentinel", ("guards/sentinel.py",), {"redis.connection": "_connect _sock"})
LIVE_STACKS = Feature("live stacks", ("messenger/live_stacks.py",), {
    "asyncio.tasks": "_fut_waiter",
    "celery.app.trace": "trace_task",
    "celery.utils.threads": "__storage__ _local",
})  # fmt: skip
SHARED_CONNECTIONS = Feature("shared connections to the result store", ("pools/green/",), {
    "celery.app.base": "_get_backend",
    "celery.backends.redis": "_pubsub",
})  # fmt: skip
TITLES = Feature("process titles", ("system/titles.py",), {"celery.platforms": "_setproctitle"})

# Fast paths replace slow functions. A worker goes without one if a name is missing, or one of its packages is too new.

FAST_PATHS = {
    "repr": Feature("the fast path repr", ("fast/reprs.py",), {"celery.utils.saferepr": "_saferepr"}),
    "lookups": Feature("the fast path lookups", ("fast/lookups.py", "fast/stacks.py"), {
        "celery.app.base": "_backend _backend_cache",
        "celery.app.task": "_get_custom_headers",
        "celery.utils.threads": "_LocalStack __ident_func__ __storage__ _local",
        "kombu.utils.objects": "cached_property",
    }),
    "log_line": Feature("the fast path log_line", ("fast/log_line.py",), {
        "celery.app.trace": "info",
        "logging": "_fmt _log _logRecordFactory _style",
    }),
    "redis_results": Feature("the fast path redis_results", ("fast/defer", "fast/redis_"), {
        "celery.app.task": "_children",
        "celery.app.trace": "_signal_internal_error trace_task",
        "celery.backends.base": "_encode _get_key_for _get_result_meta _get_task_meta_for _set_with_state "
                                "_store_result",
        "celery.backends.redis": "_MAX_STR_VALUE_SIZE _chord_zset _set",
        "kombu.serialization": "_encoders",
        "redis.connection": "_available_connections _sock",
    }),
    "publishing": Feature("the fast path publishing", ("fast/amqp_sends.py", "fast/publishing.py"), {
        "amqp.channel": "_on_basic_ack",
        "amqp.serialization": "_serialize_properties _write_item _write_table",
        "amqp.transport": "_read_buffer",
        "kombu.common": "_maybe_declare",
    }),
    "settings": Feature("the fast path for settings", ("fast/settings.py",), {
        "celery.app.utils": "_new_key_to_old _old_key_to_new",
        "celery.utils.collections": "_key _keys _to_keys",
    }),
    "tracers": Feature("shared tracers", ("fast/tracers.py",), {
        "celery.app.trace": "_does_info",
        "multiprocessing.util": "_afterfork_registry",
    }),
}  # fmt: skip

#: Nothing checks these: the code copes without them, or uses them only with versions that have them.
OPTIONAL = Feature("", ("",), {
    "asgiref.sync": "_restore_context",
    "asyncio.coroutines": "_is_coroutine",
    "asyncio.events": "_local _loop",
    "asyncio.taskgroups": "_is_base_error",
    "celery.app.amqp": "_producer_pool _retry_publish",
    "celery.backends.database": "_create_tables _update_result",
    "celery.backends.redis": "_set",
    "celery.beat": "_open_schedule",
    "celery.concurrency.prefork": "_pool",
    "celery.platforms": "_set_pdeathsig",
    "celery.result": "_iter_meta",
    "celery.worker.components": "_persistence",
    "django.db.transaction": "_from_testcase",
    "django.tasks.base": "_return_value",
    "django.test.utils": "_TestState",
    "django_celery_beat.schedulers": "_finalize",
    "importlib._bootstrap": "_find_and_load",
    "importlib._bootstrap_external": "_fix_co_filename",
    "kombu.connection": "_establish_connection",
    "kombu.pidbox": "_broadcast _collect",
    "kombu.transport.redis": "_connparams _put_fanout",
    "kombu.transport.sqlalchemy": "_engine_from_config _get_or_create _open",
    "sqlalchemy.engine.base": "_has_events _is_autocommit_isolation",
    "sqlalchemy.orm.strategy_options": "_to_bind",
    "sqlalchemy.sql.selectable": "_pre_columns_clause",
    "uvloop.loop": "_invoke_signals",
})  # fmt: skip
