//! The exhaustive types of `celeriac-worker`.

use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use celeriac_worker::{
    Autoscale, Backend, Call, CallOptions, ControlSettings, Counters, Dispatcher, EventSettings, Executor,
    ExecutorContext, Expires, Failure, GossipMode, GraphError, HostedExecutor, Include, Origin, PoolStats,
    Probe, Producer, ProducerSettings, Queues, Rate, RetryOptions, Revocation, Revokes, Run, SendError,
    Settings, Shutdown, Stage, TaskError, TaskOptions, TaskQueue, TaskState, WorkerError, control, settings,
};
use chrono::{DateTime, Utc};

structs! {
    Autoscale { max: usize, min: usize, keepalive: Duration }
    Call {
        task: String, args: Vec<celeriac_protocol::Value>, kwargs: celeriac_protocol::Map,
        embed: celeriac_protocol::Embed, options: CallOptions,
    }
    CallOptions {
        task_id: Option<String>, countdown: Option<Duration>, eta: Option<DateTime<Utc>>,
        expires: Option<Expires>, queue: Option<String>, exchange: Option<String>,
        routing_key: Option<String>, priority: Option<u8>, headers: celeriac_protocol::Map,
        time_limit: Option<Duration>, soft_time_limit: Option<Duration>, ignore_result: Option<bool>,
        serializer: Option<String>, compression: Option<String>, shadow: Option<String>,
        reply_to: Option<String>, root_id: Option<String>, parent_id: Option<String>,
        group_id: Option<String>, group_index: Option<i64>,
    }
    ControlSettings {
        namespace: String, queue: celeriac_broker::Queue, serializer: celeriac_protocol::codec::Serializer,
        accept: celeriac_protocol::codec::Accept, clock: Arc<celeriac_protocol::LamportClock>,
    }
    Counters {
        received: _, started: _, succeeded: _, failed: _, retried: _, expired: _, revoked: _, rejected: _,
        unregistered: _, invalid: _, invalid_control: _, invalid_events: _, ignored_cluster: _,
        cluster_dropped: _, events_dropped: _,
    }
    EventSettings {
        exchange: String, kind: celeriac_broker::ExchangeKind, queue: celeriac_broker::Queue,
        serializer: celeriac_protocol::codec::Serializer, accept: celeriac_protocol::codec::Accept,
        exact_utcoffset: bool,
    }
    ExecutorContext {
        settings: Settings, events: Arc<Dispatcher>, revokes: Arc<Revokes>, counters: Arc<Counters>,
        producer: Arc<Producer>, acknowledged: Option<Arc<File>>,
    }
    Failure { kind: String, module: Option<String>, message: String, causes: Vec<String> }
    HostedExecutor { executor: Arc<dyn Executor>, backend: Arc<dyn Backend> }
    Origin { exchange: String, routing_key: String, queue: Arc<str>, redelivered: bool }
    PoolStats {
        implementation: &'static str, processes: Vec<u32>, threads: Option<usize>,
        max_tasks_per_child: Option<u64>, writes: celeriac_protocol::Map,
    }
    ProducerSettings {
        queues: Queues, serializer: celeriac_protocol::codec::Serializer,
        compression: Option<celeriac_protocol::codec::Compression>, origin: String, max_retries: u32,
        priority: Option<u8>, sent_events: Option<EventSettings>,
    }
    Queues {
        default: String, kind: celeriac_broker::QueueKind, max_priority: Option<u8>, known: Vec<TaskQueue>,
    }
    RetryOptions {
        countdown: Option<Duration>, eta: Option<DateTime<Utc>>, max_retries: Option<u32>,
        cause: Option<Failure>,
    }
    Settings {
        hostname: String, concurrency: usize, autoscale: Option<Autoscale>, prefetch_multiplier: u16,
        disable_prefetch: bool, queues: Queues, delayed_queue_kind: celeriac_broker::QueueKind,
        consume_from: Vec<String>, exclude_queues: Vec<String>, accept: celeriac_protocol::codec::Accept,
        task_acks_late: bool, task_acks_on_failure_or_timeout: bool, task_ignore_result: bool,
        task_store_errors_even_if_ignored: bool, task_track_started: bool,
        task_time_limit: Option<Duration>, task_soft_time_limit: Option<Duration>, result_extended: bool,
        result_chord_join_timeout: Duration, result_retry: celeriac_results::Retry,
        soft_shutdown_timeout: Duration, soft_shutdown_on_idle: bool, connection_retry_on_startup: bool,
        connection_max_retries: Option<u32>, max_deliveries: Option<u32>, eta_task_limit: usize,
        cancel_on_connection_loss: bool, enable_remote_control: bool, gossip: bool,
        gossip_mode: GossipMode, gossip_watchers: usize, gossip_beat: Duration, gossip_interval: Duration,
        gossip_heartbeat_interval: Duration, chatter_interval: Duration, mingle: bool, heartbeat: bool,
        heartbeat_interval: Duration, task_events: bool, task_default_rate_limit: Option<Rate>,
        disable_rate_limits: bool, pool_restarts: bool, events: EventSettings, control: ControlSettings,
        statedb: Option<PathBuf>, revokes_max: usize, revoke_expires: Duration,
        conf: celeriac_protocol::Map, conf_defaults: celeriac_protocol::Map,
    }
    TaskOptions {
        acks_late: Option<bool>, acks_on_failure_or_timeout: Option<bool>, max_retries: Option<u32>,
        default_retry_delay: Duration, autoretry: bool, retry_backoff: Option<Duration>,
        retry_backoff_max: Duration, retry_jitter: bool, ignore_result: Option<bool>,
        store_errors_even_if_ignored: Option<bool>, track_started: Option<bool>,
        time_limit: Option<Duration>, soft_time_limit: Option<Duration>, rate_limit: Option<Rate>,
        send_events: bool, queue: Option<String>, priority: Option<u8>, expires: Option<Duration>,
        serializer: Option<String>, compression: Option<String>,
    }
    TaskQueue {
        queue: celeriac_broker::Queue, exchange: celeriac_broker::Exchange, routing_key: String,
        bindings: Vec<(celeriac_broker::Exchange, String)>, no_declare: bool,
    }
    settings::Config {
        broker_url: String, broker_connection_retry_on_startup: bool,
        broker_connection_max_retries: Option<u32>,
        broker_native_delayed_delivery_queue_type: celeriac_broker::QueueKind, result_backend: String,
        result_expires: Option<Duration>, result_serializer: String, result_compression: Option<String>,
        result_accept_content: Option<Vec<String>>, result_extended: bool, result_persistent: bool,
        result_global_keyprefix: Option<String>, result_chord_ordered: bool,
        result_chord_join_timeout: Duration, result_backend_always_retry: bool,
        result_backend_max_retries: Option<u32>, result_backend_base_sleep_between_retries_ms: u32,
        result_backend_max_sleep_between_retries_ms: u32, accept_content: Vec<String>,
        task_serializer: String, task_compression: Option<String>, task_default_queue: String,
        task_default_queue_type: celeriac_broker::QueueKind,
        task_default_exchange_type: celeriac_broker::ExchangeKind,
        task_create_missing_queue_type: celeriac_broker::QueueKind,
        task_queues: Vec<celeriac_broker::Queue>, task_queue_max_priority: Option<u8>,
        task_default_priority: Option<u8>, task_acks_late: bool, task_acks_on_failure_or_timeout: bool,
        task_ignore_result: bool, task_store_errors_even_if_ignored: bool, task_track_started: bool,
        task_time_limit: Option<Duration>, task_soft_time_limit: Option<Duration>,
        task_default_rate_limit: Option<String>, task_publish_retry: bool,
        task_publish_retry_policy: settings::PublishRetryPolicy, task_send_sent_event: bool,
        worker_concurrency: Option<usize>, worker_prefetch_multiplier: u16, worker_disable_prefetch: bool,
        worker_soft_shutdown_timeout: Duration, worker_enable_soft_shutdown_on_idle: bool,
        worker_eta_task_limit: Option<usize>, worker_cancel_long_running_tasks_on_connection_loss: bool,
        worker_enable_remote_control: bool, worker_send_task_events: bool,
        worker_disable_rate_limits: bool, worker_pool_restarts: bool, control_exchange: String,
        control_queue_ttl: Duration, control_queue_expires: Duration, control_queue_exclusive: bool,
        control_queue_durable: bool, event_exchange: String, event_queue_prefix: String,
        event_queue_ttl: Duration, event_queue_expires: Duration, event_queue_exclusive: bool,
        event_queue_durable: bool, event_serializer: String, celeriac_gossip: GossipMode,
        celeriac_gossip_watchers: usize, celeriac_gossip_beat: Duration,
    }
    settings::Declared {
        name: &'static str, doc: &'static [&'static str], values: &'static str, by: settings::HonouredBy,
        note: &'static str,
    }
    settings::PublishRetryPolicy { max_retries: u32 }
    settings::PythonConfig { celeriac_max_deliveries: Option<u32>, celeriac_control_url: Option<String> }
    settings::celery::Row { names: &'static [&'static str], by: settings::HonouredBy, note: &'static str }
}

enums! {
    Expires { After(Duration), At(DateTime<Utc>) }
    GossipMode { Watch, Classic, Stream }
    GraphError {
        Twice(&'static str), Unknown { step: &'static str, required: &'static str }, Cycle(&'static str),
    }
    Include { Yes, No(String) }
    Probe { Startup, Live, Ready }
    Revocation { Expired, Id, Stamp { header: String, value: celeriac_protocol::Value } }
    Run { Async(_), Blocking(_) }
    SendError { Encode(String), Broker(celeriac_broker::Error), Results(celeriac_results::Error) }
    Shutdown { No, Warm, Cold, Now }
    Stage { Scheduled, Reserved, Active }
    TaskError {
        Failure(Failure), Retry(Box<RetryOptions>), Reject { requeue: bool, reason: String }, Ignore,
    }
    TaskState { Received, Started, Succeeded, Failed, Retried, Expired, Revoked, Rejected }
    WorkerError {
        Broker(celeriac_broker::Error), Steps(GraphError), Settings(String),
        StateDb { path: PathBuf, reason: String },
    }
    control::CommandError {
        Unknown(String), Argument(String), Value(String), Other { kind: &'static str, text: String },
    }
    settings::ConfigError {
        Broker { url: String, reason: String }, Results(celeriac_results::Error),
        Setting { setting: &'static str, reason: String },
    }
    settings::HonouredBy { Celeriac, Both, Options, App, Clients, Nobody }
    settings::SettingError { Unknown(String), Value { name: String, reason: String } }
}
