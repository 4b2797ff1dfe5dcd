//! Ledgers and their notes. A *candidate* wants to hold a ledger, by the rules of `celeriac_broker::ledger::polled`.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::Error;
use celeriac_broker::ledger::polled::{Attempt, Candidate, LEASE, PLACE, taken_over};
use celeriac_broker::ledger::{Change, Leave, Note, Purpose, Rows};
use celeriac_broker::parts::Notes;
use tokio_postgres::Row;
use tokio_postgres::types::Type;
use uuid::Uuid;

use crate::life::Life;
use crate::link::{Link, Parameter, column};
use crate::row::{self, Outgoing};
use crate::topology::outcome;

/// The pause between two attempts of an election. Each worker may have a scheduler that stands by.
const STANDBY: Duration = Duration::from_secs(1);

pub(crate) struct PostgresCandidate {
    life: Arc<Life>,
    name: String,
    /// Whether the server deletes the ledger once it is unused, as it does for those of elections.
    expires: bool,
    /// The random id by which the server knows this candidate.
    token: String,
}

impl PostgresCandidate {
    pub(crate) fn new(life: Arc<Life>, name: &str, purpose: Purpose) -> Self {
        let (expires, token) = (purpose == Purpose::Election, Uuid::new_v4().to_string());
        PostgresCandidate { life, name: name.to_owned(), expires, token }
    }

    /// The parameters for a procedure: the ledger's name and the token, followed by `others`.
    fn with<'a>(&'a self, others: &[Parameter<'a>]) -> Vec<Parameter<'a>> {
        let own: [Parameter<'_>; 2] = [(&self.name, Type::TEXT), (&self.token, Type::TEXT)];
        [&own, others].concat()
    }
}

#[async_trait]
impl Candidate for PostgresCandidate {
    /// Tries to take the ledger. A candidate that is next in line stays so for [`PLACE`] after its last attempt.
    async fn take(&self) -> Result<Attempt, Error> {
        let (link, [lease, place]) = (self.life.link()?, [LEASE, PLACE].map(|time| time.as_secs_f64()));
        let parameters =
            self.with(&[(&self.expires, Type::BOOL), (&lease, Type::FLOAT8), (&place, Type::FLOAT8)]);
        let answer: String = link.value("CALL @schema@.take_ledger($1, $2, $3, $4, $5)", &parameters).await?;
        Ok(match &*answer {
            "taken" => Attempt::Taken(rows(&link, &self.name).await?),
            "next" => Attempt::Next,
            _ => Attempt::Queued,
        })
    }

    /// Renews the lease, and returns whether another process waits for the ledger.
    async fn renew(&self) -> Result<bool, Error> {
        let lease = LEASE.as_secs_f64();
        let parameters = self.with(&[(&lease, Type::FLOAT8)]);
        let is_wanted: Option<bool> =
            self.life.link()?.value("CALL @schema@.renew_ledger($1, $2, $3)", &parameters).await?;
        is_wanted.ok_or_else(taken_over)
    }

    /// Sets or deletes a row, and publishes the change's message in the same transaction.
    async fn commit(&self, change: Change) -> Result<(), Error> {
        let Change { key, value, message, .. } = change;
        let order = self.life.link()?.target.order;
        let message =
            message.map(|(address, message)| Outgoing::new(&address, message, order)).transpose()?;
        let (key, value) = (key.as_bytes(), value.as_deref().map(str::as_bytes));
        let batch = row::batch(&message)?;
        let (facts, bytes) = (batch.facts(), batch.bytes());
        let parameters = self.with(&[
            (&key, Type::BYTEA),
            (&value, Type::BYTEA),
            (&facts, Type::TEXT),
            (&bytes, Type::BYTEA),
        ]);
        let exchange = message.as_ref().map_or("", |message| &message.exchange);
        let sql = "CALL @schema@.change_ledger($1, $2, $3, $4, $5, $6)";
        outcome(&*self.life.link()?, sql, &parameters, "", exchange).await
    }

    async fn stand_by(&self) {
        tokio::time::sleep(STANDBY).await;
    }

    async fn leave(&self) -> Result<(), Error> {
        self.life.link()?.rows("CALL @schema@.leave_ledger($1, $2)", &self.with(&[])).await.map(drop)
    }
}

pub(crate) async fn rows(link: &Link, ledger: &str) -> Result<Rows, Error> {
    let rows = link.rows("SELECT key, value FROM @schema@.ledger_rows($1)", &[(&ledger, Type::TEXT)]).await?;
    rows.iter().map(|row| Ok((text(row, 0)?, text(row, 1)?))).collect()
}

#[async_trait]
impl Notes for Life {
    async fn leave_note(&self, ledger: &str, note: &Note, when: Leave) -> Result<(), Error> {
        // Unless `when` is `Always`, the server stores the note only if the ledger has notes, such as the empty one.
        let parameters: [Parameter<'_>; 4] = [
            (&ledger, Type::TEXT),
            (&note.text.as_bytes(), Type::BYTEA),
            (&note.time, Type::INT8),
            (&(when == Leave::Always), Type::BOOL),
        ];
        self.link()?.rows("CALL @schema@.leave_note($1, $2, $3, $4)", &parameters).await.map(drop)
    }

    async fn notes(&self, ledger: &str) -> Result<Vec<Note>, Error> {
        // A reader leaves an empty note, so that the server stores conditional notes from now on. That note has the
        // latest possible time, so it is never dropped as the oldest.
        self.leave_note(ledger, &Note { time: i64::MAX, text: String::new() }, Leave::Always).await?;
        let sql = "SELECT millis, text FROM @schema@.notes($1)";
        let rows = self.link()?.rows(sql, &[(&ledger, Type::TEXT)]).await?;
        rows.iter().map(|row| Ok(Note { time: column(row, 0)?, text: text(row, 1)? })).collect()
    }

    async fn remove_notes(&self, ledger: &str, notes: &[Note]) -> Result<(), Error> {
        let (texts, times): (Vec<_>, Vec<_>) =
            notes.iter().map(|note| (note.text.as_bytes(), note.time)).unzip();
        let parameters: [Parameter<'_>; 3] =
            [(&ledger, Type::TEXT), (&texts, Type::BYTEA_ARRAY), (&times, Type::INT8_ARRAY)];
        self.link()?.rows("CALL @schema@.remove_notes($1, $2, $3)", &parameters).await.map(drop)
    }
}

/// These columns are bytes, because a text could not hold every character.
fn text(row: &Row, index: usize) -> Result<String, Error> {
    Ok(String::from_utf8_lossy(column(row, index)?).into_owned())
}
