//! Checks that a resumable task still has its checkpoints, because a retry would otherwise repeat its finished work.
//!
//! Every run stores a checkpoint record in the result store, even before its first step. So a missing record always
//! means that the checkpoints are gone.

use std::time::Duration;

use celeriac_worker::failed::FailedTask;

use crate::answers::running::Checkpoint;
use crate::app::Client;

const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Looks for the checkpoints of the tasks of one retry.
pub(crate) struct Resumptions<'a> {
    client: &'a Client,
    /// Set once the result store has timed out. It is not asked again, because a retry keeps all others from reading
    /// the failed tasks while it lasts.
    outage: Option<String>,
}

impl<'a> Resumptions<'a> {
    pub(crate) fn new(client: &'a Client) -> Self {
        Resumptions { client, outage: None }
    }

    /// Why a retry of a failed task would not continue where it stopped. `None` if it would, or if it is not resumable.
    pub(crate) async fn obstacle(&mut self, task: &FailedTask) -> Option<String> {
        let headers = &task.message.headers;
        let had_checkpoints = match task.had_checkpoints {
            Some(stated) => stated,
            None => self.client.app.is_resumable(&headers.task).await,
        };
        if !had_checkpoints {
            return None;
        }
        // A command that names only the broker has no result store in which to look for the checkpoints.
        if !self.client.app.has_results() {
            let advice = "with -A or --result-backend, they are looked for first";
            tracing::warn!("Task {:?} starts over if its checkpoints are gone; {advice}.", headers.id);
            return None;
        }
        self.find(&headers.id).await.err()
    }

    /// Succeeds if the store has the task's checkpoints.
    pub(crate) async fn find(&mut self, id: &str) -> Result<(), String> {
        let reason = match &self.outage {
            Some(reason) => reason,
            None => match tokio::time::timeout(READ_TIMEOUT, Checkpoint::read(self.client, id)).await {
                Ok(Ok(Some(_))) => return Ok(()),
                Ok(Ok(None)) => return Err("its checkpoints are gone, so it would start over".to_owned()),
                Ok(Err(reason)) => return Err(unreadable(&reason)),
                Err(_) => self.outage.insert("the result store does not answer".to_owned()),
            },
        };
        Err(unreadable(reason))
    }
}

fn unreadable(reason: &str) -> String {
    format!("its checkpoints cannot be read ({reason}), so it may start over")
}
