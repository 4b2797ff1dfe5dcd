//! Replaces the state file in programs that are built without the feature `statedb`.

use std::path::Path;
use std::sync::Arc;

use crate::acks::AckHistory;
use crate::error::WorkerError;
use crate::shared::Consumer;

/// Never exists.
pub(crate) enum File {}

/// Never exists.
pub(crate) enum StateDb {}

/// Fails if the settings name a file.
pub(crate) async fn open(path: Option<&Path>) -> Result<Option<(File, AckHistory)>, WorkerError> {
    let reason = "this program was built without the feature `statedb`".to_owned();
    path.map_or(Ok(None), |path| Err(WorkerError::StateDb { path: path.to_owned(), reason }))
}

impl StateDb {
    pub(crate) async fn start(_: Arc<Consumer>, file: File) -> Result<Self, WorkerError> {
        match file {}
    }

    pub(crate) async fn close(self) {}
}
