//! Chooses the runtime on which native tasks run, and starts a separate one for `Worker::tasks_apart`.

use std::sync::OnceLock;
use std::thread::available_parallelism;

use tokio::runtime::{Builder, Handle, Runtime};

use crate::base::spool::IS_TASK_THREAD;

/// The worker's own runtime, or separate threads. Those are started with the first task, and end when this is
/// dropped.
pub(crate) struct Threads {
    worker: Handle,
    /// The number of concurrent tasks, if they run on separate threads.
    apart: Option<usize>,
    /// `None` inside when the system refused the threads.
    runtime: OnceLock<Option<Runtime>>,
}

impl Threads {
    /// Uses the current runtime, or separate threads for this many concurrent tasks.
    pub(crate) fn new(apart: Option<usize>) -> Self {
        Threads { worker: Handle::current(), apart, runtime: OnceLock::new() }
    }

    /// The runtime for tasks, if it is started.
    pub(crate) fn started(&self) -> Option<&Handle> {
        match &self.apart {
            None => Some(&self.worker),
            Some(_) => Some(self.runtime.get()?.as_ref().map_or(&self.worker, Runtime::handle)),
        }
    }

    /// Starts the separate threads. Returns whether this call has started them.
    pub(crate) fn start(&self) -> bool {
        let mut is_new = false;
        if let Some(concurrency) = self.apart {
            self.runtime.get_or_init(|| {
                is_new = true;
                start_runtime(concurrency)
            });
        }
        is_new
    }
}

fn start_runtime(concurrency: usize) -> Option<Runtime> {
    let cores = available_parallelism().map_or(1, usize::from);
    // Every slot may need a thread for a blocking task. The others are for tasks that run on after their
    // time limit.
    let blocking = concurrency.saturating_add(64).max(512);
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(cores.min(concurrency.max(1))).max_blocking_threads(blocking);
    builder.on_thread_start(|| IS_TASK_THREAD.set(true));
    let runtime = builder.thread_name("celeriac-task").enable_all().build();
    if let Err(error) = &runtime {
        tracing::error!("cannot start the task threads, so tasks share the worker's own threads: {error}");
    }
    runtime.ok()
}

impl Drop for Threads {
    fn drop(&mut self) {
        // Blocking tasks that run on cannot be waited for.
        if let Some(runtime) = self.runtime.take().flatten() {
            runtime.shutdown_background();
        }
    }
}
