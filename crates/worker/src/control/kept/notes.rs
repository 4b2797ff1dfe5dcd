//! Keeps revokes and pauses for workers that start later, on a broker whose ledgers anybody can read.
//!
//! The *backlog* has the recent requests, each as a note at the ledger. Now and then a worker *folds* these into the
//! *snapshot*, their summary in the ledger itself.
//!
//! Each worker that hears a revoke leaves the same note, so that none depends on another. A fold leaves a *mark*, a
//! note with a random text, before it removes the other notes. So a worker that sees no new mark has missed nothing,
//! and need not read the snapshot again.

use celeriac_broker::ledger::{Leave, Ledger, Note, Purpose, Rows};
use celeriac_broker::lock::lock;
use celeriac_broker::parts::{NO_NOTES, Notes};
use celeriac_broker::{Connection, Error};
use celeriac_protocol::Message;
use tokio::sync::Notify;
use uuid::Uuid;

use super::keeper::{Keeper, LONG_BACKLOG, weight};
use super::snapshot::{Snapshot, has_expired, ledger_name, request_in, text_of};
use crate::base::wall::now;
use crate::shared::Consumer;

/// The time of marks. It is the latest, so a full ledger never drops them.
const MARK_TIME: i64 = 1 << 52;

pub(super) fn note(time: f64, message: &Message) -> Note {
    Note { time: (time * 1e3) as i64, text: text_of(message) }
}

/// Applies all kept revokes and pauses to this worker. `keeper.folds` has the marks of the last reading.
pub(super) async fn read(
    consumer: &Consumer,
    keeper: &Keeper,
    connection: &dyn Connection,
) -> Result<(), Error> {
    let name = ledger_name(&consumer.settings.control);
    let (marks, backlog) = marks_and_backlog(notes_of(connection)?.notes(&name).await?);
    let has_same_marks = *lock(&keeper.folds) == marks;
    let rows = if has_same_marks { None } else { connection.peek(&name).await? };
    let is_long = needs_fold(consumer, &backlog);
    let mut snapshot = Snapshot::load(consumer, &rows.unwrap_or_default()).await;
    replay(consumer, &mut snapshot, backlog).await;
    keeper.give(consumer, &mut snapshot.record);
    *lock(&keeper.folds) = marks;
    if is_long {
        keeper.has_grown.notify_one(); // asks for a fold
    }
    Ok(())
}

/// Folds a long backlog, unless another worker does.
pub(super) async fn fold(consumer: &Consumer, connection: &dyn Connection) -> Result<(), Error> {
    let name = ledger_name(&consumer.settings.control);
    if !needs_fold(consumer, &marks_and_backlog(notes_of(connection)?.notes(&name).await?).1) {
        return Ok(());
    }
    let is_taken = Notify::new();
    let give_up = || is_taken.notify_one();
    let (ledger, rows) = tokio::select! {
        held = connection.hold_or_wait(&name, Purpose::Storage, &give_up) => held?,
        () = is_taken.notified() => return Ok(()),
    };
    let folded = fold_into(consumer, connection, &*ledger, &rows).await;
    ledger.release().await;
    folded
}

async fn fold_into(
    consumer: &Consumer,
    connection: &dyn Connection,
    ledger: &dyn Ledger,
    rows: &Rows,
) -> Result<(), Error> {
    let (name, notes) = (ledger_name(&consumer.settings.control), notes_of(connection)?);
    let (marks, backlog) = marks_and_backlog(notes.notes(&name).await?);
    let mut snapshot = Snapshot::load(consumer, rows).await;
    let done = replay(consumer, &mut snapshot, backlog).await;
    snapshot.save(consumer, ledger).await?;
    let mark = Note { time: MARK_TIME, text: Uuid::new_v4().to_string() };
    notes.leave_note(&name, &mark, Leave::Always).await?;
    notes.remove_notes(&name, &[done, marks].concat()).await
}

pub(super) fn notes_of(connection: &dyn Connection) -> Result<&dyn Notes, Error> {
    connection.ledger_notes().ok_or(NO_NOTES)
}

fn marks_and_backlog(notes: Vec<Note>) -> (Vec<Note>, Vec<Note>) {
    notes.into_iter().partition(|note| note.time == MARK_TIME)
}

/// Whether the backlog has an expired request, or half the weight of [`LONG_BACKLOG`]. A worker checks this after it
/// has heard requests of that whole weight. A short request weighs 1.
fn needs_fold(consumer: &Consumer, backlog: &[Note]) -> bool {
    backlog.first().is_some_and(|oldest| has_expired(consumer, seconds(oldest)))
        || backlog.iter().map(|note| weight(note.text.len())).sum::<usize>() >= LONG_BACKLOG / 2
}

/// Applies the backlog to the snapshot, and returns the notes that can be removed. A note that this worker cannot
/// decode stays until it expires, because another worker may be able to.
async fn replay(consumer: &Consumer, snapshot: &mut Snapshot, backlog: Vec<Note>) -> Vec<Note> {
    let (mut done, mut refusals) = (Vec::new(), Vec::new());
    for note in backlog {
        match request_in(consumer, &note.text).await {
            Ok(request) => _ = snapshot.record.apply(request, seconds(&note), now()),
            Err(_) if has_expired(consumer, seconds(&note)) => {}
            Err(reason) => {
                refusals.push(reason);
                continue;
            }
        }
        done.push(note);
    }
    if let Some(reason) = refusals.first() {
        tracing::warn!("Ignoring {} of the kept revokes: {reason}", refusals.len());
    }
    done
}

fn seconds(note: &Note) -> f64 {
    note.time as f64 / 1e3
}
