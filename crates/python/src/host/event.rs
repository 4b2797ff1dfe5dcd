//! The ends of the main process and of its children.

use tokio::sync::mpsc;

/// Which processes have ended, in order.
#[derive(Debug)]
pub struct Events(pub(super) mpsc::UnboundedReceiver<Event>);

impl Events {
    /// The next event; `None` after [`Event::Gone`].
    pub async fn next(&mut self) -> Option<Event> {
        self.0.recv().await
    }
}

/// A process has ended. Exit codes are those of Python's `os.waitstatus_to_exitcode`: a signal is negative.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// A child. Sent once for each child, unless the main process ends first.
    Exited { pid: i32, status: i32 },
    /// The main process. Everything that it had forked has ended, too. This is the last event.
    /// Its status is that of `SIGKILL`, unless this process has started it.
    Gone { status: i32 },
}
