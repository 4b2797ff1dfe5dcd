//! The runtime that serves all connections of a transport in this process.

use std::sync::OnceLock;

use tokio::runtime::{Builder, Handle};

use crate::Error;

/// The runtime that a transport keeps in a `static` for all its connections. By default it runs on a thread
/// of its own, so that tasks which block the program's threads delay no connection. It starts when it is
/// first needed.
#[derive(Debug)]
pub struct IoRuntime {
    name: &'static str,
    stack: Option<usize>,
    handle: OnceLock<Result<Handle, String>>,
}

impl IoRuntime {
    /// The name of the thread, and the size of its stack in bytes (`None` is the default size).
    pub const fn new(name: &'static str, stack: Option<usize>) -> Self {
        IoRuntime { name, stack, handle: OnceLock::new() }
    }

    /// Serves the connections on the current runtime, unless another one does already. Connections that are
    /// open when this runtime ends are lost.
    ///
    /// # Panics
    /// Outside a runtime.
    pub fn serve_here(&self) {
        let _ = self.handle.set(Ok(Handle::current()));
    }

    /// The runtime, for spawning tasks.
    ///
    /// # Errors
    /// [`Error::Lost`] when the system cannot start the thread.
    pub fn handle(&self) -> Result<&Handle, Error> {
        let handle = self.handle.get_or_init(|| self.start()).as_ref();
        handle.map_err(|reason| Error::Lost(format!("cannot start the thread {}: {reason}", self.name)))
    }

    /// Runs a future on the runtime and waits for its result. If the caller stops waiting, the future still
    /// completes. A panic in it affects nothing else.
    ///
    /// # Errors
    /// The error of the future, and [`Error::Lost`] when it has panicked or the thread cannot start.
    pub async fn run<T: Send + 'static>(
        &self,
        future: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> Result<T, Error> {
        self.handle()?.spawn(future).await.unwrap_or_else(|error| Err(Error::Lost(error.to_string())))
    }

    fn start(&self) -> Result<Handle, String> {
        let runtime =
            Builder::new_current_thread().enable_all().build().map_err(|error| error.to_string())?;
        let handle = runtime.handle().clone();
        let thread = std::thread::Builder::new().name(self.name.to_owned());
        let thread = match self.stack {
            Some(bytes) => thread.stack_size(bytes),
            None => thread,
        };
        let served = thread.spawn(move || runtime.block_on(std::future::pending::<()>()));
        served.map(|_| handle).map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_thread_runs_everything_and_survives_a_panic() {
        static IO: IoRuntime = IoRuntime::new("served", Some(1 << 20));
        let name = || async { Ok(std::thread::current().name().map(str::to_owned)) };
        assert_eq!(IO.run(name()).await.unwrap().as_deref(), Some("served"));
        let panicked: Result<(), _> = IO.run(async { panic!("in the library") }).await;
        assert!(matches!(panicked, Err(Error::Lost(_))), "{panicked:?}");
        assert_eq!(IO.run(name()).await.unwrap().as_deref(), Some("served"));
    }

    #[tokio::test]
    async fn the_runtime_of_the_program_can_serve() {
        static IO: IoRuntime = IoRuntime::new("nobody", None);
        IO.serve_here();
        let own = std::thread::current().id();
        assert_eq!(IO.run(async { Ok(std::thread::current().id()) }).await.unwrap(), own);
    }
}
