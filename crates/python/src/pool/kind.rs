//! The kinds of pools.

/// What the tasks of a pool run in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Forked processes that run one task at a time each.
    Prefork,
    /// As `Prefork`, but each process has a fresh interpreter.
    Spawn,
    /// The main process, which runs one task at a time.
    Solo,
    /// The threads of the main process.
    Threads,
    /// An event loop of the main process: that of asyncio, gevent or eventlet.
    Asyncio,
}

impl Kind {
    /// The pool with the name that the app's process reports.
    pub fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "prefork" => Kind::Prefork,
            "spawn" => Kind::Spawn,
            "solo" => Kind::Solo,
            "threads" => Kind::Threads,
            "asyncio" | "gevent" | "eventlet" => Kind::Asyncio,
            _ => return None,
        })
    }

    /// Whether running tasks can be interrupted. A thread cannot be stopped.
    pub(super) fn ends_tasks(self) -> bool {
        self != Kind::Threads
    }

    /// Whether the main process is the only child. The pool can neither replace nor kill it.
    pub(super) fn runs_in_main_process(self) -> bool {
        self == Kind::Solo || self.is_shared()
    }

    /// Whether one child runs all tasks at once.
    pub(super) fn is_shared(self) -> bool {
        self == Kind::Threads || self.is_cooperative()
    }

    /// Whether tasks share an event loop, and are interrupted by a message to it.
    pub(super) fn is_cooperative(self) -> bool {
        self == Kind::Asyncio
    }

    /// The highest concurrency that it can be resized to.
    pub(super) fn max_concurrency(self) -> usize {
        if self == Kind::Solo { 1 } else { usize::MAX }
    }

    /// The implementation that `inspect stats` shows for the pool with this name.
    pub(super) fn implementation(self, name: &str) -> &'static str {
        match self {
            Kind::Prefork => "celery.concurrency.prefork:TaskPool",
            Kind::Spawn => "celeriac:spawn",
            Kind::Solo => "celery.concurrency.solo:TaskPool",
            Kind::Threads => "celery.concurrency.thread:TaskPool",
            Kind::Asyncio => match name {
                "gevent" => "celery.concurrency.gevent:TaskPool",
                "eventlet" => "celery.concurrency.eventlet:TaskPool",
                _ => "celeriac:asyncio",
            },
        }
    }

    /// The name of a child in logs.
    pub(super) fn process_name(self, number: u64) -> String {
        match self {
            Kind::Prefork => format!("ForkPoolWorker-{number}"),
            Kind::Spawn => format!("SpawnPoolWorker-{number}"),
            Kind::Solo | Kind::Threads | Kind::Asyncio => "MainProcess".to_owned(),
        }
    }
}
