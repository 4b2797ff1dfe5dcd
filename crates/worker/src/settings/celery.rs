//! The settings of Celery 5.7 (`celery/app/defaults.py`) that [`Config`](super::Config) does not have.

use super::declare::HonouredBy::{self, App, Celeriac, Clients, Nobody};

/// Settings that are documented together.
#[derive(Debug, Clone, Copy)]
pub struct Row {
    /// Their names.
    pub names: &'static [&'static str],
    /// Who honours them.
    pub by: HonouredBy,
    /// How, or why not.
    pub note: &'static str,
}

const fn row(by: HonouredBy, names: &'static [&'static str], note: &'static str) -> Row {
    Row { names, by, note }
}

/// All of them.
#[rustfmt::skip]
pub const OTHERS: &[Row] = &[
    row(App, &["enable_utc", "timezone", "imports", "include"], ""),
    row(Celeriac, &["broker_read_url", "broker_write_url", "broker_transport", "broker_host", "broker_port",
                    "broker_user", "broker_password", "broker_vhost"],
        "see [brokers](../brokers/overview.md); tasks publish through the app's own Celery"),
    row(Celeriac, &["broker_use_ssl"],
        "as py-amqp and redis-py apply it, see [TLS](../guides/tls.md)"),
    row(Celeriac, &["broker_heartbeat", "broker_connection_timeout"], ""),
    row(Celeriac, &["broker_connection_retry"], "a Rust program always reconnects, within `broker_connection_max_retries`"),
    row(Nobody, &["broker_channel_error_retry"], "a lost channel counts as a lost connection"),
    row(Nobody, &["broker_heartbeat_checkrate"],
        "heartbeats are answered at once, since tasks run in other processes"),
    row(Nobody, &["broker_failover_strategy"],
        "several URLs are tried in order"),
    row(Celeriac, &["broker_login_method"],
        "PLAIN, AMQPLAIN and EXTERNAL"),
    row(Celeriac, &["broker_transport_options"],
        "see [Redis](../brokers/redis.md), [PostgreSQL](../brokers/postgresql.md), [SQS](../brokers/sqs.md) and [Pub/Sub](../brokers/pubsub.md); tasks publish through the app's own Celery, which gets all options"),
    row(App, &["broker_pool_limit", "broker_pool_acquire_timeout"],
        "the worker itself uses one connection to consume and one to publish"),
    row(App, &["result_backend_transport_options", "result_cache_max", "result_exchange",
               "result_exchange_type", "result_chord_retry_interval", "result_chord_expires",
               "result_failure_expires"],
        "every result backend that Celery has"),
    row(App, &["cache_backend", "cache_backend_options"], ""),
    row(App, &["cassandra_entry_ttl", "cassandra_keyspace", "cassandra_port", "cassandra_read_consistency",
               "cassandra_servers", "cassandra_bundle_path", "cassandra_table", "cassandra_write_consistency",
               "cassandra_auth_provider", "cassandra_auth_kwargs", "cassandra_options"], ""),
    row(App, &["s3_access_key_id", "s3_secret_access_key", "s3_bucket", "s3_base_path", "s3_endpoint_url",
               "s3_region"], ""),
    row(App, &["azureblockblob_container_name", "azureblockblob_retry_initial_backoff_sec",
               "azureblockblob_retry_increment_base", "azureblockblob_retry_max_attempts",
               "azureblockblob_base_path", "azureblockblob_connection_timeout", "azureblockblob_read_timeout"], ""),
    row(App, &["gcs_bucket", "gcs_project", "gcs_base_path", "gcs_ttl"], ""),
    row(App, &["couchbase_backend_settings", "arangodb_backend_settings", "mongodb_backend_settings"], ""),
    row(App, &["cosmosdbsql_database_name", "cosmosdbsql_collection_name", "cosmosdbsql_consistency_level",
               "cosmosdbsql_max_retry_attempts", "cosmosdbsql_max_retry_wait_time"], ""),
    row(App, &["redis_backend_use_ssl", "redis_db", "redis_host", "redis_max_connections", "redis_username",
               "redis_password", "redis_port", "redis_socket_timeout", "redis_socket_connect_timeout",
               "redis_retry_on_timeout", "redis_socket_keepalive"], ""),
    row(App, &["elasticsearch_retry_on_timeout", "elasticsearch_max_retries", "elasticsearch_timeout",
               "elasticsearch_save_meta_as_text"], ""),
    row(App, &["database_url", "database_engine_options", "database_short_lived_sessions",
               "database_table_schemas", "database_table_names", "database_create_tables_at_setup",
               "database_engine_callback"], ""),
    row(App, &["security_certificate", "security_cert_store", "security_key", "security_key_password",
               "security_digest"], ""),
    row(Celeriac, &["task_acks_on_failure", "task_acks_on_timeout", "task_reject_on_worker_lost",
                    "task_retry_on_worker_lost"], ""),
    row(App, &["task_annotations", "task_remote_tracebacks", "task_allow_error_cb_on_chord_header",
               "task_inherit_parent_priority"], ""),
    row(Celeriac, &["task_default_exchange", "task_default_routing_key", "task_create_missing_queues",
                    "task_create_missing_queue_exchange_type", "worker_direct"],
        "direct, topic and fanout exchanges; classic, quorum and stream queues"),
    row(Clients, &["task_always_eager", "task_eager_propagates", "task_store_eager_result",
                   "task_default_delivery_mode", "task_protocol", "task_repr_maxlevels"], ""),
    row(Celeriac, &["worker_pool_start_method"],
        "with `spawn`, the `prefork` pool runs as the `spawn` pool"),
    row(Celeriac, &["worker_pool", "worker_max_tasks_per_child", "worker_max_memory_per_child",
                    "worker_proc_alive_timeout"], ""),
    row(Celeriac, &["worker_log_format", "worker_log_color"],
        "also for the worker's own lines: `%` formats with the fields of Python's log records; colours on terminals only"),
    row(Celeriac, &["worker_log_datefmt"],
        "if set, the worker's lines go through the app's logging"),
    row(App, &["worker_task_log_format", "worker_task_log_datefmt", "worker_redirect_stdouts",
               "worker_redirect_stdouts_level"], ""),
    row(Celeriac, &["worker_hijack_root_logger"],
        "if the app keeps its own logging, the worker's lines go through it too"),
    row(Celeriac, &["worker_state_db"],
        "Celery's file keeps the revoked tasks; a second file, ending in `.celeriac`, keeps more state and is written at each change"),
    row(Nobody, &["worker_autoscaler", "worker_consumer"],
        "the worker does not start with other classes, unless `--ignore-unsupported` is given"),
    row(Nobody, &["worker_agent"], ""),
    row(Nobody, &["worker_timer", "worker_timer_precision", "worker_pool_putlocks"],
        "parts of Celery's own worker that celeriac does not have"),
    row(Nobody, &["worker_lost_wait"],
        "the operating system reports at once that a process has ended"),
    row(Nobody, &["worker_detect_quorum_queues"],
        "quorum queues are always detected"),
    row(App, &["worker_deduplicate_successful_tasks"], ""),
    row(Clients, &["beat_max_loop_interval", "beat_schedule", "beat_scheduler", "beat_schedule_filename",
                   "beat_sync_every", "beat_cron_starting_deadline", "beat_enable_remote_control",
                   "beat_remote_control_max_tick_age"],
        "the [scheduler](../guides/periodic-tasks.md) of `-B` and `celeriac beat`"),
];

/// The settings that are new in Celery 5.7.
pub const NEW_IN_5_7: &[&str] = &[
    "beat_enable_remote_control",
    "beat_remote_control_max_tick_age",
    "broker_pool_acquire_timeout",
    "database_engine_callback",
    "result_chord_expires",
    "result_failure_expires",
    "task_acks_on_failure",
    "task_acks_on_timeout",
    "task_repr_maxlevels",
    "task_retry_on_worker_lost",
    "worker_log_datefmt",
    "worker_pool_start_method",
    "worker_task_log_datefmt",
];
