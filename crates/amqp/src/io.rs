//! The runtime that serves all AMQP connections of the process: by default one on a thread of its own, so
//! that tasks which block the program's threads delay no heartbeat.

use std::future::Future;
use std::ops::Deref;

use celeriac_broker::{Error, IoRuntime};
use tokio::runtime::{Handle, RuntimeFlavor};

/// The stack size in bytes that the thread needs. The client library reads nested header tables recursively,
/// and one frame (128 KiB) can nest about 20,000 of them. Only pages that are used take memory.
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
/// completes: the client library panics when nobody waits for its answer. A panic in the future affects
/// nothing else.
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

/// Sends two requests in this order. Only on a single thread can the second leave before the first has its answer.
pub(crate) async fn pipeline<A: Future, B: Future>(first: A, second: B) -> (A::Output, B::Output) {
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::CurrentThread => futures_util::future::join(first, second).await,
        _ => (first.await, second.await),
    }
}

/// Drops its content on the thread. The client library closes a dropped channel by spawning a task, which
/// panics outside a runtime.
pub(crate) struct OnIo<T: Send + 'static>(Option<T>);

impl<T: Send + 'static> OnIo<T> {
    pub(crate) fn new(content: T) -> Self {
        OnIo(Some(content))
    }

    /// Returns the content, which the caller then closes itself.
    pub(crate) fn into_inner(mut self) -> Option<T> {
        self.0.take()
    }
}

impl<T: Send + 'static> Deref for OnIo<T> {
    type Target = T;

    fn deref(&self) -> &T {
        // Only `into_inner` and `drop` remove the content, and there is no `OnIo` after them.
        self.0.as_ref().unwrap_or_else(|| unreachable!())
    }
}

impl<T: Send + 'static> Drop for OnIo<T> {
    fn drop(&mut self) {
        if let Some(content) = self.0.take() {
            spawn(async move { drop(content) });
        }
    }
}
