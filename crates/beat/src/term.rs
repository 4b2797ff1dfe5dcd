//! A term is the time for which an instance is the leader. It publishes messages together with changes of rows, and ends
//! when the instance loses its connection or its seat, the ledger that only the leader holds.

use std::collections::HashSet;
use std::sync::Arc;

use celeriac_broker::ledger::{Change, Ledger, Rows};
use celeriac_broker::{Address, Connection, Error, Topology};
use celeriac_protocol::Message;
use tokio::sync::{Mutex, watch};

use crate::alone::Unshared;

/// The most changes that [`store`] puts into one commit.
const ROWS: usize = 500;

/// A message with what must be declared for it.
#[derive(Debug, Clone, PartialEq)]
pub struct Outgoing {
    /// Its queue, or its exchange.
    pub needs: Topology,
    pub address: Address,
    pub message: Message,
}

impl Outgoing {
    pub fn new(needs: Topology, address: Address, message: Message) -> Self {
        Outgoing { needs, address, message }
    }
}

/// A leader's connection, and the ledger that makes it the leader.
pub struct Term {
    pub(crate) connection: Arc<dyn Connection>,
    pub(crate) seat: Box<dyn Ledger>,
    /// Whether the instance leads without an election.
    pub(crate) is_alone: bool,
    /// Whether the term ends if the broker refuses a message. The periodic task then stays due, instead of failing.
    ends_on_refusal: bool,
    rows: Rows,
    /// The names of the queues and exchanges in each topology that the connection has declared.
    declared: Mutex<HashSet<Vec<String>>>,
    failure: watch::Sender<Option<Error>>,
}

impl Term {
    pub(crate) fn new(connection: Arc<dyn Connection>, seat: Box<dyn Ledger>, rows: Rows) -> Self {
        let (declared, failure) = (Mutex::default(), watch::Sender::new(None));
        Term { connection, seat, is_alone: false, ends_on_refusal: false, rows, declared, failure }
    }

    pub(crate) fn alone(connection: Arc<dyn Connection>, ends_on_refusal: bool) -> Self {
        Term {
            is_alone: true,
            ends_on_refusal,
            ..Term::new(connection.clone(), Unshared::open(connection), Rows::new())
        }
    }

    /// The seat's rows at the start of the term, which earlier leaders have stored by [`send`](Self::send).
    pub fn rows(&self) -> &Rows {
        &self.rows
    }

    /// Asks the broker whether the term lasts.
    ///
    /// # Errors
    /// Why it has ended.
    pub async fn confirm(&self) -> Result<(), Error> {
        self.seat.confirm().await.inspect_err(|error| self.end(error))
    }

    /// Publishes a message and changes a row, if the term lasts.
    ///
    /// # Errors
    /// Those of [`Ledger::commit`]. After [`Error::Lost`] the term has ended.
    pub async fn send(&self, change: Change, outgoing: Option<Outgoing>) -> Result<(), Error> {
        let outcome = self.commit(&*self.seat, vec![(change, outgoing)]).await.pop().unwrap_or(Ok(()));
        outcome.inspect_err(|error| {
            if matches!(error, Error::Lost(_)) {
                self.end(error);
            }
        })
    }

    /// Ends the term. Only the first reason is kept.
    pub(crate) fn end(&self, error: &Error) {
        self.failure.send_modify(|failure| _ = failure.get_or_insert_with(|| error.clone()));
    }

    /// The refusal that has ended the term.
    pub(crate) fn refusal(&self) -> Option<Error> {
        self.failure.borrow().clone().filter(|error| matches!(error, Error::AccessRefused { .. }))
    }

    /// Waits until the term has ended, and returns why.
    pub(crate) async fn ended(&self) -> Error {
        let mut failure = self.failure.subscribe();
        let failed = async { failure.wait_for(Option::is_some).await.ok().and_then(|error| error.clone()) };
        tokio::select! {
            error = self.seat.lost() => error,
            error = self.connection.closed() => error,
            Some(error) = failed => error,
        }
    }

    /// Declares what the messages need, and commits them with their changes. Returns the outcome of each.
    pub(crate) async fn commit(
        &self,
        ledger: &dyn Ledger,
        changes: Vec<(Change, Option<Outgoing>)>,
    ) -> Vec<Result<(), Error>> {
        let (mut outcomes, mut ready) = (Vec::new(), Vec::new());
        for (mut change, outgoing) in changes {
            let mut declared = Ok(());
            if let Some(Outgoing { needs, address, message }) = outgoing {
                declared = self.declare(&needs).await;
                change.message = Some((address, message));
            }
            ready.extend(declared.is_ok().then_some(change));
            outcomes.push(declared);
        }
        let committed = ledger.commit(ready).await;
        for (outcome, committed) in outcomes.iter_mut().filter(|outcome| outcome.is_ok()).zip(committed) {
            *outcome = committed;
        }
        // A refusal that ends the term is reported as a lost connection, so that the periodic task stays due.
        for outcome in outcomes.iter_mut().filter(|_| self.ends_on_refusal) {
            if let Err(error @ Error::AccessRefused { .. }) = outcome {
                self.end(error);
                *error = Error::Lost(error.to_string());
            }
        }
        if outcomes.iter().any(Result::is_err) {
            // A queue or an exchange may have been deleted, so all are declared again.
            self.declared.lock().await.clear();
        }
        outcomes
    }

    async fn declare(&self, needs: &Topology) -> Result<(), Error> {
        let queues = needs.queues.iter().map(|queue| queue.name.clone());
        let names: Vec<_> =
            queues.chain(needs.exchanges.iter().map(|exchange| exchange.name.clone())).collect();
        let mut declared = self.declared.lock().await;
        if names.is_empty() || declared.contains(&names) {
            return Ok(());
        }
        self.connection.declare(needs).await?;
        // As in kombu, a queue that may go away by itself is declared for each message.
        if needs.queues.iter().all(|queue| !queue.auto_delete && queue.expires.is_none()) {
            declared.insert(names);
        }
        Ok(())
    }
}

/// Commits changes without messages.
pub(crate) async fn store(ledger: &dyn Ledger, changes: Vec<Change>) -> Result<(), Error> {
    let mut changes = changes.into_iter();
    while changes.len() > 0 {
        ledger.commit(changes.by_ref().take(ROWS).collect()).await.into_iter().collect::<Result<(), _>>()?;
    }
    Ok(())
}
