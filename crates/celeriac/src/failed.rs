//! Retries a failed task from its kept message.

use celeriac_broker::parts::Retried;
use celeriac_worker::failed::{NAMELESS, Reader, Rows};
use uuid::Uuid;

use crate::{App, SendError};

impl App {
    /// Sends a failed task again, as `celeriac failed retry --start-over` does, and returns its new id.
    ///
    /// It returns `None` if the task's message is not kept, or somebody has already retried it. A result store in the
    /// broker's PostgreSQL database keeps these messages, and so does `celeriac_keep_failed` on any broker.
    ///
    /// # Errors
    /// [`SendError::Broker`]. The task may then have been sent.
    pub async fn retry_failed(&self, id: &str) -> Result<Option<String>, SendError> {
        let (store, ids) = (self.producer().failed_store().map_err(SendError::Broker)?, [id.to_owned()]);
        let new_id = Uuid::new_v4().to_string();
        // A row spares the reading of the whole queue.
        match store.retry_row(id, &new_id).await.map_err(SendError::Broker)? {
            Retried::Now => return Ok(Some(new_id)),
            Retried::Never => return Ok(None),
            Retried::NotKept => {}
        }
        let mut reader = store.read_with(Rows::Of(&ids)).await.map_err(SendError::Broker)?;
        let sent = self.retry_from(&mut reader, id, &new_id).await;
        reader.close().await;
        Ok(sent?.then_some(new_id))
    }

    async fn retry_from(&self, reader: &mut Reader, id: &str, new_id: &str) -> Result<bool, SendError> {
        let mut is_sent = false;
        // A task that was delivered twice is kept twice.
        while let Some(task) = reader.next().await.map_err(SendError::Broker)? {
            if task.message.headers.id == id && task.message.headers.task != NAMELESS {
                is_sent = is_sent || self.producer().retry_failed(reader, &task, new_id).await?;
                reader.delete().await.map_err(SendError::Broker)?;
            }
        }
        Ok(is_sent)
    }
}
