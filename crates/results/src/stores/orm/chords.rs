//! Counts the parts of chords, and grants the *claim*: a lease on calling the body.
//!
//! Python's tables cannot say which parts are counted, or whether a body was sent. A [`Record`] in celeriac's own tables
//! does. A claim is `Needless` if parts are missing or the body was called. The start of a chord decides its end:
//!
//! | started with | complete when |
//! |---|---|
//! | Django's `ChordCounter` | the counter reaches zero; Python's workers count in it too |
//! | `celery.chord_unlock` | that task finds all results; it only asks for the claim |
//! | a size | that many parts are counted |

mod counter;
mod record;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use celeriac_postgres_client::Fault;
use celeriac_protocol::Value;
use tokio_postgres::Row;

use self::counter::Counter;
use self::record::Record;
use super::results::{Protected, Results};
use super::rows::{self, READY};
use super::session::Session;
use super::sweep::Sweep;
use super::tables::Layout;
use crate::chord::Claim;
use crate::{ChordHeader, ChordPart, Error, Saved};

/// The timeouts end the wait of a worker that has given up, and free the locks of one that has lost its connection.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL lock_timeout = '10s'; \
                     SET LOCAL idle_in_transaction_session_timeout = '20s'";
/// A record lives as long as results do, but at least `MIN_LIFE`. Nobody deletes it if a Python worker calls the body,
/// so it expires even if results never do.
const MIN_LIFE: Duration = Duration::from_mins(5);
const LIFE_WITHOUT_EXPIRY: Duration = Duration::from_hours(30 * 24);

pub(super) struct Chords {
    results: Arc<Results>,
    sweep: Sweep,
}

/// A complete header, before it is decoded.
enum Complete {
    /// The encoded parts, in their order.
    Parts(Vec<Vec<u8>>),
    /// For a chord with Django's counter: the header's members in the format of [`Saved`], and their result rows.
    Members(Value, Vec<Row>),
}

impl Chords {
    pub(super) fn new(results: Arc<Results>) -> Self {
        Chords { results, sweep: Sweep::default() }
    }

    pub(super) async fn set_size(&self, group: &str, size: usize) -> Result<(), Error> {
        let set = |session: Arc<Session>| async move {
            let mut record = self.begin(&session, group).await?;
            // A finished chord that gets a size is being sent again under the same id.
            if record.is_done {
                record.restart(/* counter */ None).await?;
            }
            record.set_size(size.try_into().unwrap_or(i64::MAX)).await?;
            session.commit().await
        };
        self.results.pool.run(group, set).await
    }

    /// Creates Django's counter, as `apply_chord` does.
    pub(super) async fn set_members(&self, group: &str, ids: &[String]) -> Result<(), Error> {
        let set = |session: Arc<Session>| async move {
            let record = self.begin(&session, group).await?;
            // The record has members only while a worker sends the body. A new counter would restart the chord then.
            if record.members.is_none() {
                Counter::create(session.client(), group, ids).await?;
            }
            session.commit().await
        };
        self.results.pool.run(group, set).await
    }

    /// Counts a part. If the chord is complete then, `claimant` gets the claim, unless another worker has it.
    pub(super) async fn count(
        &self,
        part: &ChordPart<'_>,
        claimant: &str,
    ) -> Result<Claim<ChordHeader>, Error> {
        let count = |session: Arc<Session>| async move {
            let mut record = self.begin(&session, part.group).await?;
            let claim = if !self.count_in(&session, &mut record, part).await? {
                Claim::Needless
            } else if record.claim(claimant).await? {
                Claim::Granted(self.select_header(&session, &record, part.group).await?)
            } else {
                Claim::Taken
            };
            session.commit().await.map(|()| claim)
        };
        Ok(match self.results.pool.run(part.id, count).await? {
            Claim::Granted(complete) => Claim::Granted(self.read_header(part.group, complete)?),
            Claim::Taken => Claim::Taken,
            Claim::Needless => Claim::Needless,
        })
    }

    pub(super) async fn renew(&self, group: &str, claimant: &str) -> Result<Claim<()>, Error> {
        let renew = |session: Arc<Session>| async move {
            let record = self.begin(&session, group).await?;
            let claim = if record.is_done {
                Claim::Needless
            } else if record.claim(claimant).await? {
                Claim::Granted(())
            } else {
                Claim::Taken
            };
            session.commit().await.map(|()| claim)
        };
        self.results.pool.run(group, renew).await
    }

    pub(super) async fn finish(&self, group: &str) -> Result<(), Error> {
        let finish = |session: Arc<Session>| async move {
            let mut record = self.begin(&session, group).await?;
            record.finish(self.results.settings.chord_done_expires()).await?;
            session.commit().await
        };
        self.results.pool.run(group, finish).await
    }

    /// Begins a transaction, and locks the chord's record in it. Now and then, it deletes expired records first.
    async fn begin<'a>(&self, session: &'a Session, group: &'a str) -> Result<Record<'a>, Fault> {
        let tables = session.tables.chords(session.client()).await?;
        self.sweep.run(session, &[&tables.chords], "stored.expires < now()").await;
        session.client().batch_execute(BEGIN).await?;
        let life = self.results.settings.expires().unwrap_or(LIFE_WITHOUT_EXPIRY).max(MIN_LIFE);
        Record::lock(session.client(), tables, group, life).await
    }

    /// Counts a part, unless it is counted already. Returns whether the body is due.
    async fn count_in(
        &self,
        session: &Session,
        record: &mut Record<'_>,
        part: &ChordPart<'_>,
    ) -> Result<bool, Fault> {
        let counter = match self.results.pool.options.layout {
            Layout::Django => Counter::lock(session.client(), part.group).await?,
            Layout::Celery { .. } => None,
        };
        // The record does not know this counter: the chord is new, or was sent again. Its count starts from zero.
        if let Some(counter) = counter.as_ref().filter(|counter| record.counter != Some(counter.id)) {
            record.restart(Some(counter.id)).await?;
        }
        if record.is_done {
            return Ok(false);
        }
        let meta = part.meta();
        // Python and `celery.chord_unlock` read the parts from the results, so even an ignored result must be there.
        // `Protected::Final` keeps a final state that is stored already.
        self.results.write(session, &meta, /* headers */ None, Protected::Final).await?;
        // The record keeps its own copy of the result, except with Django's counter, where the result rows serve.
        let encoded = match (record.counter, record.size) {
            (Some(_), _) => None,
            (None, Some(_)) => {
                Some(self.results.settings.encode(&meta).map_err(|error| Fault::Unfit(error.to_string()))?)
            }
            // The size may still be set. If it never is, `celery.chord_unlock` reads the result rows instead of this
            // copy. Those may be pickles, which hold more types than the serializer, so an error is ignored.
            (None, None) => self.results.settings.encode(&meta).ok(),
        };
        let is_new = record.add(part, encoded.as_deref()).await?;
        if is_new && let Some(counter) = counter {
            self.count_down(session, record, &counter, part.group).await?;
        }
        Ok(record.is_complete())
    }

    /// Counts a new part in Django's counter. At zero, its members move to the record, which completes the chord.
    async fn count_down(
        &self,
        session: &Session,
        record: &mut Record<'_>,
        counter: &Counter<'_>,
        group: &str,
    ) -> Result<(), Fault> {
        if counter.count > 1 {
            return counter.set(counter.count - 1).await;
        }
        // Python's workers count a redelivered part twice, so the counter may be too low. If some members have no final
        // result yet, the counter is set to their number. Counting the rows needs no columns (`&[]`).
        let members = counter.members().await?;
        let saved = counter::read_members(group, &members)?;
        let mut ids = Saved::ids(&saved);
        ids.sort_unstable();
        ids.dedup();
        let ended = rows::select(session.client(), &session.tables.tasks, &ids, &[], READY).await?.len();
        if ended < ids.len() {
            return counter.set((ids.len() - ended).try_into().unwrap_or(i32::MAX)).await;
        }
        // Python deletes the counter here too. The record keeps the members, in case this worker dies.
        counter.delete().await?;
        record.set_members(members).await
    }

    async fn select_header(
        &self,
        session: &Session,
        record: &Record<'_>,
        group: &str,
    ) -> Result<Complete, Fault> {
        let Some(members) = &record.members else { return Ok(Complete::Parts(record.parts().await?)) };
        let saved = counter::read_members(group, members)?;
        let rows = self.results.select(session, &Saved::ids(&saved), READY).await?;
        Ok(Complete::Members(saved, rows))
    }

    fn read_header(&self, group: &str, complete: Complete) -> Result<ChordHeader, Error> {
        let settings = self.results.settings.for_parts(); // keeps values that Rust lacks as JSON text
        let (saved, rows) = match complete {
            Complete::Parts(parts) => {
                let parts = parts.into_iter().map(|part| settings.decode(group, part));
                return Ok(ChordHeader { parts: parts.collect::<Result<_, _>>()?, saved: None });
            }
            Complete::Members(saved, rows) => (saved, rows),
        };
        // The first column of a row is the task's id.
        let by_id: HashMap<&str, _> =
            rows.iter().filter_map(|row| Some((row.try_get(0).ok()?, row))).collect();
        let ids = Saved::ids(&saved);
        let parts = ids.iter().filter_map(|id| by_id.get(id)).map(|row| self.results.read(row, &settings));
        let parts = parts.collect::<Result<Vec<_>, _>>()?;
        let is_result = |member| matches!(Saved::read(member), Some(Saved::Result(_)));
        let is_flat =
            matches!(Saved::read(&saved), Some(Saved::Group(members)) if members.iter().all(is_result));
        // A plain list of parts shows neither nested groups nor the members whose rows are gone.
        let needs_structure = !is_flat || parts.len() < ids.len();
        Ok(ChordHeader { parts, saved: needs_structure.then_some(saved) })
    }
}
