//! Starts the tokio runtimes of the command line: one on a new thread for a worker, and a plain one for other commands.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{panic, thread};

use celeriac_worker::spool::OUTPUT;
use tokio::runtime::{Builder, Handle, Runtime};

use super::{Error, orphans};

/// The caller's runtime counts as blocked if it does not run an empty task within this time.
const BLOCKED_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs a worker and its connections on one thread, so that messages are passed on without waking another. Its tasks run
/// elsewhere. In process 1 of a container, the calling thread reaps orphaned processes meanwhile.
///
/// # Errors
/// When the runtime cannot be started.
pub fn on_one_thread<T: Send, F: Future<Output = T>>(work: impl FnOnce() -> F + Send) -> Result<T, Error> {
    let (main, reaps, is_done) = (thread::current(), orphans::are_ours(), AtomicBool::new(false));
    let outer = Handle::try_current().ok();
    let run = || {
        let _done = Done(&is_done, &main);
        let runtime = client()?;
        let done = runtime.block_on(async {
            // The brokers drive their connections on this runtime, instead of on threads of their own.
            #[cfg(feature = "amqp")]
            celeriac_amqp::serve_here();
            #[cfg(feature = "redis")]
            celeriac_redis::serve_here();
            #[cfg(feature = "postgres")]
            celeriac_postgres::serve_here();
            if reaps {
                tokio::spawn(orphans::report_to(main.clone()));
            }
            if let Some(outer) = outer {
                tokio::spawn(warn_if_blocked(outer));
            }
            work().await
        });
        runtime.shutdown_background();
        Ok(done)
    };
    thread::scope(|scope| {
        let named = thread::Builder::new().name("celeriac".to_owned());
        #[cfg(feature = "amqp")]
        let named = named.stack_size(celeriac_amqp::STACK);
        let running = named.spawn_scoped(scope, run).map_err(cannot_start)?;
        if reaps {
            orphans::reap_until(|| is_done.load(Ordering::Acquire));
        }
        let ended = running.join();
        OUTPUT.flush();
        ended.unwrap_or_else(|panicked| panic::resume_unwind(panicked))
    })
}

/// Warns if the program's own runtime stands still. That happens when its only thread waits in `cli::main`.
async fn warn_if_blocked(outer: Handle) {
    if tokio::time::timeout(BLOCKED_TIMEOUT, outer.spawn(async {})).await.is_err() {
        tracing::warn!(
            "celeriac::cli::main blocks the program's tokio runtime, so tasks hang if they use a connection that was \
             opened there. Call it as tokio::task::spawn_blocking(|| celeriac::cli::main(app)).await."
        );
    }
}

/// Runs a command on a thread that has no runtime, because tokio refuses to start one inside another.
pub(super) fn outside<T: Send>(command: impl FnOnce() -> Result<T, Error> + Send) -> Result<T, Error> {
    if Handle::try_current().is_err() {
        return command();
    }
    thread::scope(|scope| {
        // The stack has the size of a main thread's.
        let running =
            thread::Builder::new().stack_size(8 << 20).spawn_scoped(scope, command).map_err(cannot_start)?;
        running.join().unwrap_or_else(|panicked| panic::resume_unwind(panicked))
    })
}

/// Tells a parked thread that the worker has ended, also by a panic.
struct Done<'a>(&'a AtomicBool, &'a thread::Thread);

impl Drop for Done<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
        self.1.unpark();
    }
}

/// A runtime on the calling thread.
pub(super) fn client() -> Result<Runtime, Error> {
    Builder::new_current_thread().enable_all().build().map_err(cannot_start)
}

fn cannot_start(error: std::io::Error) -> Error {
    Error::system("cannot start the async runtime", error)
}
