//! A ledger is a quorum queue with a single active consumer, which is the holder.
//!
//! The ledger's rows, which are keys with values, are stored as a log of messages in that queue: a snapshot and the
//! changes after it. The holder acknowledges none of them, so the broker gives all to the next consumer when the
//! holder's channel ends. A holder that has lost its connection can publish nothing, since its messages use the same
//! connection.

mod candidate;
mod holder;
mod log;
mod queue;

use std::sync::Arc;

use async_trait::async_trait;
use celeriac_broker::Error;
use celeriac_broker::ledger::{Change, Ledger, Rows};
use tokio::sync::{mpsc, oneshot, watch};
use uuid::Uuid;

use self::candidate::Progress;
use self::holder::{Holder, Request, State};
use self::queue::LedgerQueue;
pub(crate) use self::queue::{Declared, declaration};
use crate::io;
use crate::link::Link;
use crate::publish::Publishers;

/// A handle to the task that holds the ledger.
struct AmqpLedger {
    requests: mpsc::Sender<Request>,
    /// `Ok(true)` once another process waits for the ledger, and `Err` with the reason once the ledger is lost.
    state: watch::Receiver<State>,
}

/// Waits until this connection holds the ledger of a declared queue. Calls `waiting` while another one does.
pub(crate) async fn hold(
    link: &Link,
    publishers: Arc<Publishers>,
    declared: Declared,
    waiting: &(dyn Fn() + Send + Sync),
) -> Result<(Box<dyn Ledger>, Rows), Error> {
    let ((requests, requested), (state, watched)) = (mpsc::channel(1), watch::channel(Ok(false)));
    let ((taken, mut rows), (progress, mut progressed)) =
        (oneshot::channel(), watch::channel(Progress::Asking));
    let (ledger, own_link) = (AmqpLedger { requests, state: watched }, link.clone());
    // This task waits for its turn, reads the log, sends the rows by `taken`, and then serves the handle's requests.
    io::spawn(async move {
        let ended = async {
            let (id, purpose) = (Uuid::new_v4().to_string(), declared.purpose);
            let mut queue = LedgerQueue::consume(own_link, publishers, declared).await?;
            let holding = async {
                let Some(first) = candidate::wait(&mut queue, &id, purpose, &progress).await? else {
                    return Ok(());
                };
                let log = candidate::read(&mut queue, &id, first).await?;
                let holder = Holder::start(&mut queue, id, log, &state).await?;
                let _ = taken.send(holder.log.rows().clone());
                holder.run(requested).await
            };
            let ended = holding.await;
            queue.close().await;
            ended
        };
        let error = ended.await.err().unwrap_or_else(released);
        let _ = state.send_replace(Err(error));
    });
    // Meanwhile the task reports its progress. `is_behind` means that another process holds the ledger.
    loop {
        let current = *progressed.borrow_and_update();
        if current == (Progress::Pausing { is_behind: true }) {
            waiting();
        }
        tokio::select! {
            biased;
            rows = &mut rows => return match rows {
                Ok(rows) => Ok((Box::new(ledger), rows)),
                Err(_) => Err(ledger.lost().await),
            },
            Ok(()) = progressed.changed() => {}
            // A broker that blocks publishers would never answer the task's request.
            error = link.blocked(), if current == Progress::Asking => return Err(error),
        }
    }
}

fn released() -> Error {
    Error::Lost("the ledger was released".to_owned())
}

#[async_trait]
impl Ledger for AmqpLedger {
    async fn commit(&self, changes: Vec<Change>) -> Vec<Result<(), Error>> {
        let (count, (answer, outcomes)) = (changes.len(), oneshot::channel());
        let _ = self.requests.send(Request::Commit(changes, answer)).await;
        match outcomes.await {
            Ok(outcomes) => outcomes,
            Err(_) => vec![Err(Error::Lost(self.lost().await.to_string())); count],
        }
    }

    async fn confirm(&self) -> Result<(), Error> {
        let (answer, confirmed) = oneshot::channel();
        let _ = self.requests.send(Request::Confirm(answer)).await;
        if confirmed.await.is_ok() { Ok(()) } else { Err(self.lost().await) }
    }

    async fn wanted(&self) {
        if self.state.clone().wait_for(|state| *state == Ok(true)).await.is_err() {
            std::future::pending().await
        }
    }

    async fn lost(&self) -> Error {
        let mut state = self.state.clone();
        let lost = state.wait_for(Result::is_err).await;
        lost.ok().and_then(|state| state.clone().err()).unwrap_or_else(released)
    }

    async fn release(&self) {
        let _ = self.requests.send(Request::Release).await;
        self.lost().await;
    }
}
