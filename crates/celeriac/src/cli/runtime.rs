//! The async runtimes.

use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{panic, thread};

use celeriac_worker::spool::OUTPUT;
use tokio::runtime::{Builder, Runtime};

use super::{Error, orphans};

/// Runs a worker and its connections on one thread, so that messages are passed on without waking another. Its tasks run
/// elsewhere. In process 1 of a container, the calling thread reaps orphaned processes meanwhile.
///
/// # Errors
/// When the runtime cannot be started.
pub fn on_one_thread<T: Send, F: Future<Output = T>>(work: impl FnOnce() -> F + Send) -> Result<T, Error> {
    let (main, reaps, is_done) = (thread::current(), orphans::are_ours(), AtomicBool::new(false));
    let run = || {
        let _done = Done(&is_done, &main);
        let runtime = Builder::new_current_thread().enable_all().build().map_err(started)?;
        let done = runtime.block_on(async {
            #[cfg(feature = "amqp")]
            celeriac_amqp::serve_here();
            #[cfg(feature = "redis")]
            celeriac_redis::serve_here();
            #[cfg(feature = "postgres")]
            celeriac_postgres::serve_here();
            if reaps {
                tokio::spawn(orphans::report_to(main.clone()));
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
        let running = named.spawn_scoped(scope, run).map_err(started)?;
        if reaps {
            orphans::reap_until(|| is_done.load(Ordering::Acquire));
        }
        let ended = running.join();
        OUTPUT.flush();
        ended.unwrap_or_else(|panicked| panic::resume_unwind(panicked))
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

/// A runtime for a single command.
///
/// # Errors
/// When the runtime cannot be started.
pub(super) fn client() -> Result<Runtime, Error> {
    Builder::new_current_thread().enable_all().build().map_err(started)
}

fn started(error: std::io::Error) -> Error {
    Error::system("cannot start the async runtime", error)
}
