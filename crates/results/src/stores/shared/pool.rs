//! Gives each operation a connection of its own, and a time limit.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use celeriac_broker::lock::lock;
use celeriac_postgres_client::Fault;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

use crate::{Error, Retry};

/// Opens the connections of a store.
pub(crate) trait Connect: Send + Sync {
    /// Dropping it closes the connection.
    type Session: Send + Sync;

    fn connect(&self) -> impl Future<Output = Result<Self::Session, Fault>> + Send;

    fn is_closed(session: &Self::Session) -> bool;
}

pub(crate) struct Pool<C: Connect> {
    pub(crate) options: C,
    pub(crate) display_url: String,
    query_timeout: Duration,
    /// Limits the connections in use.
    capacity: Semaphore,
    idle: Mutex<Vec<Arc<C::Session>>>,
    /// The reason of the last outage. All operations that wait for a connection fail with it; otherwise each would wait
    /// for its own time limit in turn.
    outage: watch::Sender<String>,
    is_closed: watch::Sender<bool>,
}

impl<C: Connect> Pool<C> {
    pub(crate) fn new(options: C, display_url: String, size: usize, query_timeout: Duration) -> Self {
        Pool {
            capacity: Semaphore::new(size),
            options,
            display_url,
            query_timeout,
            idle: Mutex::default(),
            outage: watch::Sender::default(),
            is_closed: watch::Sender::default(),
        }
    }

    /// Runs an operation. Errors name the task or group `id`. If it fails on a connection that was idle, it runs again
    /// on a new one: the old one may be dead, or its cached list of columns may be outdated.
    ///
    /// A connection is only used again after a success, so an operation that fails or is dropped needs no rollback.
    pub(crate) async fn run<T, F>(
        &self,
        id: &str,
        operation: impl Fn(Arc<C::Session>) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Fault>>,
    {
        let mut outage = self.outage.subscribe();
        let _turn = tokio::select! {
            biased;
            _ = outage.changed() => return Err(Error::unavailable(&self.display_url, &*outage.borrow())),
            turn = self.capacity.acquire() => turn.map_err(|_| Error::closed(&self.display_url))?,
        };
        let mut idle = self.take_idle();
        loop {
            let was_idle = idle.is_some();
            let session = match idle.take() {
                Some(session) => session,
                None => self.connect().await?,
            };
            let limit = self.query_timeout;
            let Ok(answer) = timeout(limit, operation(Arc::clone(&session))).await else {
                return Err(self.report_outage(format!("it has not answered within {limit:?}")));
            };
            match answer {
                Ok(answer) => {
                    self.put_back(session);
                    return Ok(answer);
                }
                // Data that cannot be stored or read would fail on a new connection too.
                Err(Fault::Unfit(reason)) => return Err(Error::Encode { id: id.to_owned(), reason }),
                Err(Fault::Invalid(reason)) => return Err(Error::Invalid { id: id.to_owned(), reason }),
                Err(_) if was_idle => {}
                Err(fault) => return Err(Error::unavailable(&self.display_url, fault)),
            }
        }
    }

    /// Runs a read. With `result_backend_always_retry`, an outage makes it retry, unless the store is closed meanwhile.
    pub(crate) async fn read<T, F>(
        &self,
        retry: &Retry,
        id: &str,
        mut operation: impl FnMut() -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        if !retry.always {
            return operation().await;
        }
        tokio::select! {
            answer = retry.insist(id, operation) => answer,
            error = self.closed() => Err(error),
        }
    }

    /// Operations that have a connection finish, and all others fail.
    pub(crate) fn close(&self) {
        self.capacity.close();
        self.is_closed.send_replace(true);
        lock(&self.idle).clear();
    }

    /// Waits until it is closed, and returns the error for that.
    pub(crate) async fn closed(&self) -> Error {
        let _ = self.is_closed.subscribe().wait_for(|is_closed| *is_closed).await;
        Error::closed(&self.display_url)
    }

    async fn connect(&self) -> Result<Arc<C::Session>, Error> {
        // Boxed, so that the futures of all operations stay small.
        let session = Box::pin(self.options.connect()).await;
        session.map(Arc::new).map_err(|fault| self.report_outage(fault.to_string()))
    }

    fn report_outage(&self, reason: String) -> Error {
        lock(&self.idle).clear();
        let error = Error::unavailable(&self.display_url, &reason);
        self.outage.send_replace(reason);
        error
    }

    fn take_idle(&self) -> Option<Arc<C::Session>> {
        let mut idle = lock(&self.idle);
        idle.retain(|session| !C::is_closed(session));
        idle.pop()
    }

    fn put_back(&self, session: Arc<C::Session>) {
        let mut idle = lock(&self.idle);
        if !self.capacity.is_closed() {
            idle.push(session);
        }
    }
}
