//! Takes, renews and changes a ledger: a table of rows that one process at a time holds, such as a scheduler's last runs.
//!
//! A *candidate* is a process that wants to hold it. `celeriac_broker::ledger::polled` has the rules, and `ledger.lua` and
//! `commit.lua` apply them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::Error;
use celeriac_broker::ledger::polled::{Attempt, Candidate, LEASE, PLACE, STANDBY, taken_over};
use celeriac_broker::ledger::{Change, Purpose, Rows, UNUSED};
use redis::Value;
use uuid::Uuid;

use super::publish::Publisher;
use crate::reply::{number, text};

/// What `commit.lua` answers to a candidate that does not hold the ledger.
const NOT_HELD: i64 = -2;
/// The end of the key that has the token of a ledger's holder.
pub(super) const HOLDER: &str = "holder";
/// For how long a candidate stays next in line after its last attempt, for a ledger that processes hold in turns. It is
/// short because such a candidate asks many times a second, and one that exits holds up the others this long.
const SHORT_PLACE: Duration = Duration::from_millis(600);

pub(super) struct RedisCandidate {
    publisher: Arc<Publisher>,
    /// The Redis keys of the holder's token, of the next candidate's, of the hash of rows, and of the set of the rows' keys.
    keys: [String; 4],
    /// With `Storage`, processes take turns. With `Election`, the holder keeps the ledger for as long as it lives.
    purpose: Purpose,
    token: String,
    /// Whether this candidate has seen or written rows, so that an empty ledger means that Redis has evicted them.
    has_rows: AtomicBool,
}

impl RedisCandidate {
    pub(super) fn new(publisher: Arc<Publisher>, name: &str, purpose: Purpose) -> Self {
        let own = |part| publisher.state.client.keys.own(&format!("ledger.{name}.{part}"));
        let keys = [HOLDER, "next", "rows", "keys"].map(own);
        RedisCandidate {
            publisher,
            keys,
            purpose,
            token: Uuid::new_v4().to_string(),
            has_rows: AtomicBool::new(false),
        }
    }

    /// The rows, whoever holds them.
    pub(super) async fn peek(&self) -> Result<Rows, Error> {
        Ok(match self.call("peek").await? {
            Value::Array(content) => rows(content),
            _ => Rows::new(),
        })
    }

    /// Runs an action of `ledger.lua`.
    async fn call(&self, action: &str) -> Result<Value, Error> {
        let client = self.publisher.state.open_client()?;
        // How long the candidate stays next in line, and how long unused rows are kept (zero means forever).
        let (place, unused) = match self.purpose {
            Purpose::Election => (PLACE, UNUSED),
            _ => (SHORT_PLACE, Duration::ZERO),
        };
        let times = [LEASE, place, unused].map(|time| time.as_millis().to_string());
        let mut keys = self.keys.to_vec();
        client
            .call_with(&client.scripts.ledger, &mut keys, |call| {
                call.arg(action).arg(&self.token).arg(&times)
            })
            .await
    }
}

fn rows(keys_and_values: Vec<Value>) -> Rows {
    let mut texts = keys_and_values.into_iter().map(|part| text(part).unwrap_or_default());
    std::iter::from_fn(|| texts.next().zip(texts.next())).collect()
}

#[async_trait]
impl Candidate for RedisCandidate {
    async fn take(&self) -> Result<Attempt, Error> {
        // Turns on the notifications for which `stand_by` waits.
        if self.purpose == Purpose::Election {
            self.publisher.state.client.request_tracking().await;
        }
        Ok(match self.call("take").await? {
            Value::Array(content) => {
                self.has_rows.store(!content.is_empty(), Relaxed);
                Attempt::Taken(rows(content))
            }
            Value::Int(1) => Attempt::Next, // another holds the ledger, and this candidate is next in line
            _ => Attempt::Queued,
        })
    }

    /// Extends the lease, and returns whether another candidate waits. The script answers -1 if the lease is lost.
    async fn renew(&self) -> Result<bool, Error> {
        let waiting = number(&self.call("renew").await?).filter(|waiting| *waiting >= 0);
        waiting.map(|waiting| waiting > 0).ok_or_else(taken_over)
    }

    async fn commit(&self, change: Change) -> Result<(), Error> {
        let client = self.publisher.state.open_client()?;
        let Change { key, value, message, .. } = change;
        let [holder, _, rows, row_keys] = &self.keys;
        // "set" and "begin" both write the row, but "set" fails if Redis has evicted the earlier rows. The winner of an
        // election skips that check: it has the rows in memory, whereas a successor would find nothing.
        // A deletion may remove the last row, so it clears `has_rows` even if its answer gets lost.
        let is_checked =
            self.has_rows.fetch_and(value.is_some(), Relaxed) && self.purpose == Purpose::Storage;
        let action = match (value.is_some(), is_checked) {
            (true, true) => "set",
            (true, false) => "begin",
            (false, _) => "delete",
        };
        // The arguments of `commit.lua`, in its order.
        let row: [&str; 7] =
            [holder, rows, row_keys, &self.token, &key, action, value.as_deref().unwrap_or_default()];
        let (script, mut keys) =
            (&client.scripts.commit, vec![holder.clone(), rows.clone(), row_keys.clone()]);
        let answer = match message {
            Some((address, message)) => self.publisher.run(script, &keys, &row, &address, message).await?,
            None => number(&client.call_with(script, &mut keys, |call| call.arg(&row)).await?).unwrap_or(0),
        };
        self.has_rows.store(value.is_some(), Relaxed);
        if answer == NOT_HELD { Err(taken_over()) } else { Ok(()) }
    }

    /// Pauses between two attempts. Hosted Redis bills each, so this waits until Redis reports a changed holder key.
    async fn stand_by(&self) {
        let _ = tokio::time::timeout(STANDBY, self.publisher.state.holder_changed.notified()).await;
    }

    async fn leave(&self) -> Result<(), Error> {
        self.call("leave").await.map(drop)
    }
}
