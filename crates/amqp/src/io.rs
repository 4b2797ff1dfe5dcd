//! The runtime that serves all AMQP connections of the process: by default one on a thread of its own, so
//! that tasks which block the program's threads delay no heartbeat.

use celeriac_broker::{Error, IoRuntime};

/// The stack size in bytes for the thread, which reads nested values recursively. Only pages that are used take memory.
pub const STACK: usize = 256 << 20;

static IO: IoRuntime = IoRuntime::new("celeriac-amqp", Some(STACK));

/// Serves all connections on the current runtime, unless another one does already. Nothing may block this
/// runtime, and its thread needs a stack of [`STACK`] bytes. Connections that are open when the runtime ends
/// are lost.
///
/// # Panics
/// Outside a runtime.
pub fn serve_here() {
    IO.serve_here();
}

/// Runs a future on the thread and waits for its result. If the caller stops waiting, the future still
/// completes, so a change of several steps is never left half done.
pub(crate) async fn run<T: Send + 'static>(
    future: impl Future<Output = Result<T, Error>> + Send + 'static,
) -> Result<T, Error> {
    IO.run(future).await
}

/// Runs a future on the thread, and does not wait.
pub(crate) fn spawn(future: impl Future<Output = ()> + Send + 'static) {
    if let Ok(handle) = IO.handle() {
        handle.spawn(future);
    }
}
