//! How the database thread sleeps until this process sends a command or another process writes to the file.
//!
//! On Linux it waits with one `poll` for an eventfd and for inotify on the write-ahead log, to which every
//! commit is appended. An idle thread costs nothing, and messages of other processes are noticed at once. On
//! other systems it checks the version of the file every 5 to 250 ms while sessions have free places.

#[cfg(target_os = "linux")]
mod inotify;
#[cfg(any(not(target_os = "linux"), test))]
mod polling;

#[cfg(target_os = "linux")]
pub(crate) use inotify::{Sleeper, Waker};
#[cfg(not(target_os = "linux"))]
pub(crate) use polling::{Sleeper, Waker};

#[cfg(test)]
mod tests;
