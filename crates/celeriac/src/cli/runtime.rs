//! The async runtimes.

use std::future::Future;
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
    let run = || {
        let runtime = Builder::new_current_thread().enable_all().build().map_err(started)?;
        let done = runtime.block_on(async {
            #[cfg(feature = "amqp")]
            celeriac_amqp::serve_here();
            #[cfg(feature = "redis")]
            celeriac_redis::serve_here();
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
        orphans::reap_until(|| running.is_finished());
        let ended = running.join();
        OUTPUT.flush();
        ended.unwrap_or_else(|panicked| panic::resume_unwind(panicked))
    })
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
