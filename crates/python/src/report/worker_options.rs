//! The options of the worker, as Celery has resolved them from command line, settings and signals.

use std::time::Duration;

use celeriac_protocol::codec::Accept;

use super::error::ReportError;
use super::fields::Fields;
use super::tasks;

#[derive(Debug, Clone)]
pub struct WorkerOptions {
    pub hostname: String,
    pub pool: String,
    /// How many tasks run at once.
    pub concurrency: usize,
    pub processes: usize,
    /// How many tasks run at once in each process.
    pub(super) jobs: usize,
    /// The highest and the lowest concurrency, with `--autoscale`.
    pub autoscale: Option<(usize, usize)>,
    /// A process exits after this many tasks.
    pub max_tasks_per_child: Option<u64>,
    /// A process exits when it uses more memory than this, in KiB.
    pub max_memory_per_child: Option<u64>,
    /// How many deliveries are held for each task that may run at once; 0 is no limit.
    pub prefetch_multiplier: u16,
    /// Whether neither the app nor the command line sets the prefetch multiplier, so that adaptive delivery may choose.
    pub prefetch_is_open: bool,
    pub accept: Accept,
    /// Whether the app has not replaced kombu's JSON decoder, so that the messenger may decode JSON for the children.
    pub json_is_kombus: bool,
    /// The hard and the soft time limit of tasks without their own.
    pub time_limit: Option<Duration>,
    pub soft_time_limit: Option<Duration>,
    pub task_events: bool,
    pub(super) disable_rate_limits: bool,
    /// Whether remote control may restart the pool.
    pub pool_restarts: bool,
    /// Python's number of the log level.
    pub loglevel: i64,
    /// In this path, `statedb` and `pidfile`, the `%` letters are not expanded.
    pub logfile: Option<String>,
    pub statedb: Option<String>,
    /// The revoked ids that Celery's own worker has left in the statedb.
    pub revoked: Vec<String>,
    /// Set if the messenger has to pass its log records to the app's own logging: Python's number of the lowest level
    /// that is logged there.
    pub log_through_app: Option<i64>,
    pub pidfile: Option<String>,
    /// The user that the app's process runs as.
    pub identity: Identity,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    pub uid: u32,
    pub gid: u32,
    /// Supplementary groups.
    pub groups: Vec<u32>,
    /// The permissions that new files do not get.
    pub umask: u32,
}

/// Options, and the settings that they default to. Celery checks values from the command line, so an invalid value must
/// come from the setting, which the error then names.
const SETTINGS: [(&str, &str); 5] = [
    ("concurrency", "worker_concurrency"),
    ("max_memory_per_child", "worker_max_memory_per_child"),
    ("max_tasks_per_child", "worker_max_tasks_per_child"),
    ("soft_time_limit", "task_soft_time_limit"),
    ("time_limit", "task_time_limit"),
];

impl WorkerOptions {
    /// Reads the options. An error names the setting that an option comes from.
    pub(super) fn read(options: &Fields<'_>) -> Result<Self, ReportError> {
        Self::read_options(&options.named("conf")).map_err(|error| {
            match SETTINGS.iter().find(|(option, _)| *option == error.name) {
                Some((_, setting)) => ReportError { name: (*setting).to_owned(), ..error },
                None => error,
            }
        })
    }

    fn read_options(options: &Fields<'_>) -> Result<Self, ReportError> {
        let autoscale = options
            .list("autoscale")
            .iter()
            .map(|limit| usize::try_from(limit.as_i64()?).ok())
            .collect::<Vec<_>>();
        Ok(WorkerOptions {
            hostname: options.text("hostname").ok_or_else(|| options.wrong("hostname", "it is missing"))?,
            pool: options.text("pool").unwrap_or_default(),
            concurrency: options.number("concurrency")?.unwrap_or(1),
            processes: options.number("processes")?.unwrap_or(1),
            jobs: options.number("jobs")?.unwrap_or(1),
            autoscale: match autoscale[..] {
                [Some(most), Some(fewest)] => Some((most, fewest)),
                _ => None,
            },
            max_tasks_per_child: options.number("max_tasks_per_child")?.filter(|limit| *limit > 0),
            max_memory_per_child: options.number("max_memory_per_child")?.filter(|limit| *limit > 0),
            prefetch_multiplier: options.number("prefetch_multiplier")?.unwrap_or_default(),
            prefetch_is_open: options.truth("prefetch_is_open"),
            accept: Accept::new(options.texts("accept"))
                .map_err(|error| options.wrong("accept_content", error))?,
            json_is_kombus: options.truth("json_is_kombus"),
            time_limit: tasks::limit(options, "time_limit")?,
            soft_time_limit: tasks::limit(options, "soft_time_limit")?,
            task_events: options.truth("task_events"),
            disable_rate_limits: options.truth("disable_rate_limits"),
            pool_restarts: options.truth("pool_restarts"),
            loglevel: options.number("loglevel")?.unwrap_or_default(),
            logfile: options.text("logfile"),
            statedb: options.text("statedb"),
            revoked: options.texts("revoked"),
            log_through_app: options.number("log_through_app")?,
            pidfile: options.text("pidfile"),
            identity: Identity::read(&options.part("identity")?)?,
        })
    }
}

impl Identity {
    fn read(identity: &Fields<'_>) -> Result<Self, ReportError> {
        let number = |name| identity.number(name)?.ok_or_else(|| identity.wrong(name, "it is missing"));
        let groups = identity.list("groups").iter().filter_map(|group| u32::try_from(group.as_i64()?).ok());
        Ok(Identity {
            uid: number("uid")?,
            gid: number("gid")?,
            groups: groups.collect(),
            umask: number("umask")?,
        })
    }
}
