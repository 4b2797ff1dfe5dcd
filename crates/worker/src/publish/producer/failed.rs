//! Sends a failed task again.

use celeriac_broker::parts::Retried;

use super::Producer;
use crate::error::SendError;
use crate::failed::{FailedTask, Reader};

impl Producer {
    /// Sends the task that `reader` has returned last under a new UUID. Delete it from the reader afterwards.
    ///
    /// Returns false if somebody has retried it in SQL meanwhile, or if its row is gone.
    ///
    /// # Errors
    /// Those of [`send_to_queue`](Self::send_to_queue).
    pub async fn retry_failed(
        &self,
        reader: &mut Reader,
        task: &FailedTask,
        new_id: &str,
    ) -> Result<bool, SendError> {
        // A row decides even if the queue has a copy, because a retry in SQL does not wait for a reader's turn.
        match reader.retry_row(new_id).await.map_err(SendError::Broker)? {
            Retried::Now => Ok(true),
            Retried::Never => Ok(false),
            Retried::NotKept => self.send_to_queue(&task.queue, task.again(new_id)).await.map(|()| true),
        }
    }
}
