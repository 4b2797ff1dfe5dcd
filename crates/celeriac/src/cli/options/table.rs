//! The declarations of the options, with the names of Celery 5.7 (`celery/bin/celery.py`, `celery/bin/worker.py`).
//!
//! `.hidden()` hides an option that a Rust program ignores or refuses. `.read_by_worker()` marks one that celeriac does
//! not pass to Celery for a Python app. `environment` is the prefix of the variables that set a Python app's options.

use super::option::Takes::{
    Autoscale, Concurrency, Folder, Level, List, NodeName, OneOf, Pool, Seconds, Small, Text, Umask, Whole,
    WholeSeconds,
};
use super::option::{Group, option};

const WORKER: Option<&str> = Some("CELERY_WORKER_");

/// All options, in the order of `--help`.
#[rustfmt::skip]
pub const GROUPS: &[Group] = &[
    Group { title: "Global Options", global: true, environment: None, options: &[
        option("app").short('A').takes(Text, "APP").hidden()
            .help("The Celery app: a module, or module:name."),
        option("broker").short('b').takes(Text, "URL").setting("broker_url"),
        option("result-backend").takes(Text, "URL").setting("result_backend"),
        option("loader").takes(Text, "LOADER").hidden().help("The class that loads the app."),
        option("config").takes(Text, "CONFIG").in_python("The module with the settings.")
            .in_rust("A file that `celeriac export-config` has written."),
        option("skip-checks").hidden().help("Skip Django's checks."),
    ] },
    Group { title: "Console Options", global: true, environment: Some("CELERY_"), options: &[
        option("workdir").takes(Folder, "FOLDER").read_by_worker().help("Change to this directory first."),
        option("no-color").short('C').help("No colours."),
        option("quiet").short('q').help("Do not print the banner.").in_rust("Print only what was asked for."),
        option("version").added_by_clap().read_by_worker().help("Show the version."),
        option("help").added_by_clap().read_by_worker().help("Show this help."),
    ] },
    Group { title: "Worker Options", global: false, environment: WORKER, options: &[
        option("hostname").short('n').takes(NodeName, "HOSTNAME").default("celery@%h")
            .help("The worker's name, for example w1@%h. Expands %h (host), %n (name) and %d (domain)."),
        option("detach").short('D').hidden().read_by_worker().help("Run in the background."),
        option("statedb").short('S').takes(Text, "FILE")
            .help("Keep revoked tasks, the clock and counters in this file across restarts. Expands like \
                 --hostname.")
            .in_python("Celery's part is in this file, the rest in FILE.celeriac."),
        option("loglevel").short('l').takes(Level, "LEVEL").default("WARNING")
            .help("DEBUG, INFO, WARNING, ERROR, CRITICAL or FATAL."),
        option("optimization").short('O').takes(OneOf(&["default", "fair"]), "OPTIMIZATION").hidden()
            .help("Accepted for compatibility: a task always goes to an idle process."),
        option("prefetch-multiplier").takes(Small, "NUMBER").setting("worker_prefetch_multiplier"),
        option("disable-prefetch").setting("worker_disable_prefetch"),
    ] },
    Group { title: "Pool Options", global: false, environment: WORKER, options: &[
        option("concurrency").short('c').takes(Concurrency, "NUMBER").setting("worker_concurrency")
            .help("The number of CPUs by default.")
            .in_python("`auto` counts the CPUs that the cgroup allows (Celery 5.7)."),
        option("pool").short('P').takes(Pool, "POOL")
            .in_python("prefork (the default), spawn, threads, solo, gevent, eventlet or asyncio.")
            .in_rust("Accepted for compatibility: Rust tasks have only one pool."),
        option("pool-start-method").takes(OneOf(&["fork", "spawn"]), "METHOD").python_only()
            .help("With spawn, the prefork pool runs as the spawn pool."),
        option("task-events").short('E').alias("events").setting("worker_send_task_events"),
        option("time-limit").takes(Seconds, "SECONDS").setting("task_time_limit"),
        option("soft-time-limit").takes(Seconds, "SECONDS").setting("task_soft_time_limit"),
        option("max-tasks-per-child").takes(Whole, "MAX_TASKS_PER_CHILD").hidden()
            .help("Replace a process after this many tasks."),
        option("max-memory-per-child").takes(Whole, "MAX_MEMORY_PER_CHILD").hidden()
            .help("Replace a process that uses more memory than this, in KiB."),
    ] },
    Group { title: "Queue Options", global: false, environment: WORKER, options: &[
        option("purge").alias("discard").read_by_worker().help("Delete all waiting messages at startup."),
        option("queues").short('Q').takes(List, "QUEUES").help("Comma-separated queues to consume from."),
        option("exclude-queues").short('X').takes(List, "QUEUES")
            .help("Comma-separated queues not to consume from."),
        option("include").short('I').takes(List, "INCLUDE").hidden()
            .help("Comma-separated additional modules to import."),
    ] },
    Group { title: "Features", global: false, environment: WORKER, options: &[
        option("without-gossip").help("Do not listen to other workers."),
        option("without-mingle").help("Do not ask other workers for clocks and revoked tasks at startup."),
        option("without-heartbeat").help("Send no heartbeats."),
        option("heartbeat-interval").takes(WholeSeconds, "SECONDS").help("Seconds between heartbeats, 2 by default."),
        option("autoscale").takes(Autoscale, "MAX,MIN")
            .help("Scale the pool with the load, between a maximum and a minimum, for example 10,3."),
    ] },
    Group { title: "Embedded Beat Options", global: false, environment: WORKER, options: &[
        option("beat").short('B').help("Also send the app's periodic tasks; workers elect one sender if the broker allows it."),
        option("schedule-filename").alias("schedule").short('s').takes(Text, "SCHEDULE").hidden()
            .help("The file in which Celery keeps the last run times."),
        option("scheduler").takes(Text, "SCHEDULER").hidden().help("The scheduler's class."),
    ] },
    Group { title: "Daemonization Options", global: false, environment: WORKER, options: &[
        option("logfile").short('f').takes(Text, "FILE")
            .help("Log to this file instead of standard error. Expands like --hostname."),
        option("pidfile").takes(Text, "FILE")
            .help("Keep the process id in this file, and do not start (exit code 73) if it names a live process."),
        option("uid").takes(Text, "UID").hidden().help("Switch to this user, if started as root."),
        option("gid").takes(Text, "GID").hidden().help("Switch to this group, if started as root."),
        option("umask").takes(Umask, "UMASK").help("The umask of new files, octal if it starts with 0."),
        option("executable").alias("python").takes(Text, "EXECUTABLE").hidden().read_by_worker()
            .help("The Python interpreter; by default the first that has Celery: the one next to this command, the one in VIRTUAL_ENV, \
                 or python3."),
    ] },
    Group { title: "Options of celeriac only", global: false, environment: Some("CELERIAC_"), options: &[
        option("gossip").takes(OneOf(&["watch", "classic", "stream"]), "MODE").setting("celeriac_gossip").read_by_worker(),
        option("http").takes(Text, "IP:PORT").read_by_worker()
            .help("Serve /livez, /readyz, /startupz and /metrics on this address, for example 127.0.0.1:9808."),
        option("liveness-file").takes(Text, "FILE").read_by_worker()
            .help("Rewrite this file every second while the worker is live. Expands like --hostname."),
        option("liveness-timeout").takes(Text, "SECONDS").hidden().read_by_worker()
            .help("Fail the liveness check when child processes do not respond for this long, 60 by default."),
        option("ignore-unsupported").python_only().read_by_worker()
            .help("Start even if the app uses features that celeriac does not support."),
    ] },
];
