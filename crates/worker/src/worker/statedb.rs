//! The state that a worker keeps over restarts (`--statedb`): revoked tasks, the logical clock, the number of
//! runs of each task, and in a file beside it the last acknowledgements (`celery/worker/state.py`,
//! `Persistent`, which keeps the first two).

#[cfg(not(feature = "statedb"))]
mod absent;
#[cfg(feature = "statedb")]
mod file;
#[cfg(feature = "statedb")]
mod foreign;
#[cfg(feature = "statedb")]
mod keeper;

#[cfg(not(feature = "statedb"))]
pub(crate) use self::absent::{StateDb, open};
#[cfg(feature = "statedb")]
pub(crate) use self::keeper::{StateDb, open};
