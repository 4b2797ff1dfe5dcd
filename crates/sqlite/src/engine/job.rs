//! What callers send to the thread that owns the SQLite file: jobs, which need a transaction, and changes of a session
//! (a consumer with a prefetch limit, known by its `id`), which need none.

use std::sync::Arc;

use celeriac_broker::Error;
use tokio::sync::oneshot;

use crate::session_state::Session;
use crate::store::Transaction;
use crate::transaction_error::TransactionError;

pub(super) enum Command {
    /// Runs in the next transaction.
    Job(Box<dyn Job>),
    /// Adds a session.
    Open { id: u64, session: Box<Session> },
    /// Changes, for each queue, how many deliveries do not count towards the prefetch limit.
    Exempt { id: u64, changes: Vec<(Arc<str>, isize)> },
    /// Lets other messages overtake a long run of messages with a distant ETA.
    PassCountdowns { id: u64 },
    /// Pauses or resumes the fetching, so that other consumers get the messages that the session requeues.
    StandBack { id: u64, is_on: bool },
    /// Closes the connection.
    Stop,
}

/// Work for a transaction. If the transaction fails, the job runs again in another one.
pub(crate) trait Job: Send {
    /// # Errors
    /// When the database fails. A refusal, such as for a missing queue, is kept for the caller instead.
    fn run(&mut self, tx: &mut Transaction<'_>) -> Result<(), rusqlite::Error>;

    /// Whether it stores a message that has to survive a power failure.
    fn is_persistent(&self) -> bool;

    fn finish(self: Box<Self>, committed: Result<(), Error>);
}

/// A closure, and the caller that waits for its result.
pub(super) struct Closure<T, F> {
    pub run: F,
    pub is_persistent: bool,
    pub result: Option<Result<T, Error>>,
    pub reply: Option<oneshot::Sender<Result<T, Error>>>,
}

impl<T, F> Job for Closure<T, F>
where
    T: Send,
    F: FnMut(&mut Transaction<'_>) -> Result<T, TransactionError> + Send,
{
    fn run(&mut self, tx: &mut Transaction<'_>) -> Result<(), rusqlite::Error> {
        self.result = Some(match (self.run)(tx) {
            Ok(value) => Ok(value),
            Err(TransactionError::Refused(error)) => Err(error),
            Err(TransactionError::Database(error)) => return Err(error),
        });
        Ok(())
    }

    fn is_persistent(&self) -> bool {
        self.is_persistent
    }

    fn finish(self: Box<Self>, committed: Result<(), Error>) {
        let Closure { result, reply, .. } = *self;
        let result =
            committed.and_then(|()| result.unwrap_or_else(|| Err(Error::Lost("not run".to_owned()))));
        if let Some(reply) = reply {
            let _ = reply.send(result);
        }
    }
}
