//! While another instance leads, this one keeps a backup of the app's ledger, the table of last runs in the broker. If the
//! broker loses rows, any instance restores them from its backup.

use std::time::Duration;

use celeriac_broker::ledger::{Ledger, Purpose, Rows};
use celeriac_broker::{Connection, Error};
use tokio::time::sleep;

use crate::term::store;
use crate::time::{SECOND, now, until};
use crate::timetable::Timetable;

/// The shortest and the longest pause between two reads, and what each row adds to it.
const PAUSE: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(20));
const PER_ROW: Duration = Duration::from_millis(10);

/// Keeps the timetable's backup current, by reading the ledger a second after each periodic task is due. It returns at
/// once if the broker shows a ledger only to its holder.
pub(crate) async fn follow(timetable: &mut Timetable, connection: &dyn Connection, name: &str) {
    loop {
        let updated = match connection.peek(name).await {
            Ok(Some(rows)) => update(timetable, connection, name, rows).await,
            Ok(None) => return,
            Err(error) => Err(error),
        };
        if let Err(error) = updated {
            tracing::debug!("beat: Cannot read the last runs: {error}");
        }
        let next = timetable.next_in_backup();
        let next = next.map_or(Duration::ZERO, |next| until(next.saturating_add(SECOND), now()));
        sleep(next.clamp(PAUSE.0, PAUSE.1) + pause_for(&timetable.backup.rows)).await;
    }
}

/// The same for a scheduler class of Python, whose next run is not known. It copies the rows at a fixed interval.
pub(crate) async fn copy(backup: &mut Rows, connection: &dyn Connection, name: &str) {
    while let Some(rows) = connection.peek(name).await.transpose() {
        if let Some(rows) = rows.ok().filter(|rows| !rows.is_empty()) {
            *backup = rows;
        }
        sleep(PAUSE.1 / 2 + pause_for(backup)).await;
    }
}

fn pause_for(rows: &Rows) -> Duration {
    PER_ROW * u32::try_from(rows.len()).unwrap_or(u32::MAX)
}

/// Makes the rows that were read the new backup. If they lack something that the backup has, it takes the ledger to
/// restore that.
async fn update(
    timetable: &mut Timetable,
    connection: &dyn Connection,
    name: &str,
    rows: Rows,
) -> Result<(), Error> {
    if timetable.backup.restore(&rows, now()).is_empty() {
        timetable.backup.replace(rows, &[], now());
        return Ok(());
    }
    let (ledger, rows) = connection.hold(name, Purpose::Storage).await?;
    let restored = restore(timetable, &*ledger, rows).await;
    ledger.release().await;
    restored
}

/// Writes to the ledger what the broker has lost, and then makes the ledger's `rows` the new backup.
pub(crate) async fn restore(timetable: &mut Timetable, ledger: &dyn Ledger, rows: Rows) -> Result<(), Error> {
    let changes = timetable.backup.restore(&rows, now());
    if !changes.is_empty() {
        tracing::warn!("beat: The broker lacks last runs that this instance knows. Restoring them.");
    }
    store(ledger, changes.clone()).await?;
    timetable.backup.replace(rows, &changes, now());
    Ok(())
}
