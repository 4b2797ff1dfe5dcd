//! Tells a scheduler class when it holds the lease, and publishes its messages only then
//! (`python/celeriac/beat/leased.py`). The lease is the hold on a ledger, whose rows map the name of each schedule
//! entry to the time of its last run.
//!
//! A *term* is one period in which this instance holds the lease. Each request names its term, and fails after that.

use std::collections::HashMap;
use std::sync::Arc;

use celeriac_beat::time::{Time, now};
use celeriac_beat::{Prepared, Status, Term};
use celeriac_broker::Error;
use celeriac_broker::ledger::Change;
use celeriac_protocol::Value;
use tokio::sync::watch;

use super::captured::Publishing;
use crate::client::AppLink;

/// The most last runs that are kept: a scheduler may create any number of entries that run once.
const MAX_ROWS: usize = 20_000;

/// Why a request has failed: `lost` if its term is over and otherwise `failed`, and the reason.
type Refusal = (&'static str, String);

/// Answers the requests of the scheduler, for the terms in `current`.
pub async fn serve_lease(
    link: &AppLink,
    publishing: &Publishing,
    status: &Status,
    mut current: watch::Receiver<Option<Arc<Term>>>,
) -> ! {
    let mut requests = link.requests.lock().await;
    let mut server = Server { publishing, status, term: None, number: 0, last_runs: HashMap::new() };
    loop {
        tokio::select! {
            biased;
            Ok(()) = current.changed() => {
                let term = current.borrow_and_update().clone();
                link.tell("term", server.begin(term)).await;
            }
            Some(request) = requests.recv() => {
                let refusal = server.handle(&request).await.err();
                link.tell("outcome", refusal.map(|(kind, reason)| Value::List(vec![kind.into(), reason.into()])).into()).await;
            }
            else => std::future::pending().await,
        }
    }
}

struct Server<'a> {
    publishing: &'a Publishing,
    status: &'a Status,
    term: Option<Arc<Term>>,
    /// The number of the current term. A request of an earlier term rests on outdated last runs.
    number: i64,
    last_runs: HashMap<String, Time>,
}

impl Server<'_> {
    /// Returns the number of the new term and the last runs, or `None` without a term.
    fn begin(&mut self, term: Option<Arc<Term>>) -> Value {
        (self.term, self.number) = (term, self.number + 1);
        let Some(term) = &self.term else { return Value::Null };
        self.last_runs =
            term.rows().iter().filter_map(|(name, time)| Some((name.clone(), time.parse().ok()?))).collect();
        let last_runs =
            self.last_runs.iter().map(|(name, time)| Value::List(vec![name.as_str().into(), (*time).into()]));
        Value::List(vec![self.number.into(), Value::List(last_runs.collect())])
    }

    /// Handles `("confirm", term)`, which checks that the lease is still held, and `("send", term, entry, lateness,
    /// messages)`, which publishes a run and updates the entry's status. The lateness is in microseconds.
    async fn handle(&mut self, request: &[Value]) -> Result<(), Refusal> {
        let is_current = request.get(1).and_then(Value::as_i64) == Some(self.number);
        let term = self.term.clone().filter(|_| is_current).ok_or(("lost", String::new()))?;
        let [_, _, Value::String(name), late, Value::List(messages)] = request else {
            return term.confirm().await.map_err(|error| ("lost", error.to_string()));
        };
        let sent = self.send(&term, name, messages).await;
        self.status.update(name, |entry| {
            entry.is_failing = sent.is_err();
            if sent.is_ok() {
                (entry.last, entry.late) = (Some(now()), late.as_i64().unwrap_or(0));
                entry.runs += 1;
            }
        });
        sent
    }

    /// Publishes the messages of a run, and stores its time. If the ledger is full, its oldest row is deleted first.
    async fn send(&mut self, term: &Term, name: &str, messages: &[Value]) -> Result<(), Refusal> {
        let refusal = |error: Error| {
            (if matches!(error, Error::Lost(_)) { "lost" } else { "failed" }, error.to_string())
        };
        if self.last_runs.len() >= MAX_ROWS
            && let Some(oldest) =
                self.last_runs.iter().min_by_key(|(_, time)| **time).map(|(name, _)| name.clone())
        {
            self.last_runs.remove(&oldest);
            term.send(Change::new(oldest, None), None).await.map_err(refusal)?;
        }
        // `outgoing` is `None` if `prepare` has published by itself. `afterwards` runs once the broker has the message.
        let (outgoing, afterwards) = match self.publishing.prepare(messages).await {
            Prepared::Ready(outgoing, afterwards) => (outgoing.map(|boxed| *boxed), afterwards),
            Prepared::Postponed(reason) | Prepared::Failed(reason) => return Err(("failed", reason)),
        };
        let time = now();
        term.send(Change::new(name, Some(time.to_string())), outgoing).await.map_err(refusal)?;
        self.last_runs.insert(name.to_owned(), time);
        afterwards.map(tokio::spawn);
        Ok(())
    }
}
