//! The handle by which connections and sessions use their *database thread*, which owns the SQLite file. A *session*
//! consumes queues under one prefetch limit, and is known here by its `id`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;

use celeriac_broker::{Error, Event, Prefetch};
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::{oneshot, watch};

use super::database_thread::DatabaseThread;
use super::job::{Closure, Command};
use crate::database_file::DatabaseFile;
use crate::session_state::Session;
use crate::store::Transaction;
use crate::transaction_error::TransactionError;
use crate::wake::Waker;

pub(crate) struct DatabaseHandle {
    commands: mpsc::Sender<Command>,
    waker: Arc<Waker>,
    closed: watch::Receiver<Option<Error>>,
    last_session: AtomicU64,
}

impl DatabaseHandle {
    /// Starts the thread, which opens the file.
    ///
    /// # Errors
    /// [`Error::Connect`] when the file cannot be used.
    pub(crate) async fn open(file: &DatabaseFile) -> Result<Self, Error> {
        let (commands, receiver) = mpsc::channel();
        let (opened, opening) = oneshot::channel();
        let (ending, closed) = watch::channel(None);
        let options = file.clone();
        let thread = move || match DatabaseThread::open(&options, receiver) {
            Ok((thread, waker)) => {
                if opened.send(Ok(waker)).is_ok() {
                    ending.send_replace(Some(thread.run()));
                } else {
                    thread.release();
                }
            }
            Err(reason) => drop(opened.send(Err(reason))),
        };
        let fail = |reason: String| Error::Connect { broker: file.url(), reason };
        let builder = std::thread::Builder::new().name("celeriac-sqlite".to_owned());
        builder.spawn(thread).map_err(|error| fail(error.to_string()))?;
        let waker = opening.await.map_err(|_| fail("its thread died".to_owned()))?.map_err(fail)?;
        Ok(DatabaseHandle { commands, waker, closed, last_session: AtomicU64::new(0) })
    }

    /// Runs a closure in a transaction, and waits for the commit.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        run: impl FnMut(&mut Transaction<'_>) -> Result<T, TransactionError> + Send + 'static,
    ) -> Result<T, Error> {
        self.store(false, run).await
    }

    /// The same for a closure that stores a message. With `is_persistent`, the commit by default waits for the disk.
    pub(crate) async fn store<T: Send + 'static>(
        &self,
        is_persistent: bool,
        run: impl FnMut(&mut Transaction<'_>) -> Result<T, TransactionError> + Send + 'static,
    ) -> Result<T, Error> {
        let (reply, result) = oneshot::channel();
        self.send(Command::Job(Box::new(Closure { run, is_persistent, result: None, reply: Some(reply) })))?;
        match result.await {
            Ok(result) => result,
            Err(_) => Err(self.closed().await),
        }
    }

    /// Runs a closure in a transaction without waiting.
    pub(crate) fn run_detached(
        &self,
        run: impl FnMut(&mut Transaction<'_>) -> Result<(), TransactionError> + Send + 'static,
    ) {
        let job = Closure { run, is_persistent: false, result: None, reply: None };
        let _ = self.send(Command::Job(Box::new(job)));
    }

    pub(crate) fn open_session(
        &self,
        prefetch: Prefetch,
        inbox: UnboundedSender<Event>,
    ) -> Result<u64, Error> {
        let id = self.last_session.fetch_add(1, Ordering::Relaxed) + 1;
        self.send(Command::Open { id, session: Box::new(Session::new(prefetch, inbox)) })?;
        Ok(id)
    }

    /// Changes by how many deliveries each queue may exceed the prefetch limit. A locked file cannot delay this.
    pub(crate) fn exempt(&self, id: u64, changes: Vec<(Arc<str>, isize)>) -> Result<(), Error> {
        self.send(Command::Exempt { id, changes })
    }

    /// Lets other messages overtake a long run of messages with a distant ETA.
    pub(crate) fn pass_countdowns(&self, id: u64) {
        let _ = self.send(Command::PassCountdowns { id }); // a closed connection fails the next call
    }

    /// Pauses or resumes the fetching, so that other consumers get the messages that the session requeues.
    pub(crate) fn stand_back(&self, id: u64, is_on: bool) {
        let _ = self.send(Command::StandBack { id, is_on }); // a closed connection fails the next call
    }

    /// Closes the connection without waiting.
    pub(crate) fn stop(&self) {
        let _ = self.send(Command::Stop);
    }

    pub(crate) async fn close(&self) {
        self.stop();
        self.closed().await;
    }

    pub(crate) async fn closed(&self) -> Error {
        let mut closed = self.closed.clone();
        let reason = closed.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
        reason.unwrap_or_else(|| Error::Lost("the database thread died".to_owned()))
    }

    fn send(&self, command: Command) -> Result<(), Error> {
        let lost = || self.closed.borrow().clone().unwrap_or_else(|| Error::Lost("closed".to_owned()));
        self.commands.send(command).map_err(|_| lost())?;
        self.waker.wake();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use celeriac_testkit::TempDir;

    use super::*;
    use crate::database_file::Synchronous;

    #[tokio::test]
    async fn only_the_commit_of_a_persistent_message_waits_for_the_disk_by_default() {
        const FULL: i64 = 2;
        let folder = TempDir::new();
        for (synchronous, expected) in [
            (Synchronous::default(), [false, true, false]),
            (Synchronous::Normal, [false; 3]),
            (Synchronous::Full, [true; 3]),
        ] {
            let file = DatabaseFile { path: folder.path().join("jobs.db"), synchronous };
            let database = DatabaseHandle::open(&file).await.unwrap();
            for (is_persistent, waits) in [false, true, false].into_iter().zip(expected) {
                let level = database.store(is_persistent, |tx| {
                    Ok(tx.db.pragma_query_value(None, "synchronous", |row| row.get::<_, i64>(0))?)
                });
                assert_eq!(level.await.unwrap() == FULL, waits, "{synchronous:?}");
            }
            database.close().await;
        }
    }
}
