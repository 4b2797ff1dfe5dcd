//! A chord in celeriac's own tables: its counted parts, and the *claim*, a worker's lease on calling the body. All methods
//! run in the transaction that has locked it.

use std::time::Duration;

use celeriac_postgres_client::Fault;
use tokio_postgres::Client;
use tokio_postgres::types::{ToSql, Type};

use crate::stores::orm::rows::interval;
use crate::stores::orm::tables::ChordTables;
use crate::{CHORD_CLAIM, ChordPart};

pub(super) struct Record<'a> {
    client: &'a Client,
    tables: &'a ChordTables,
    group: &'a str,
    /// The number of parts, if the chord was started with a size rather than with Django's counter.
    pub(super) size: Option<i64>,
    counted: i64,
    /// The primary key of the chord's `ChordCounter` of django-celery-results, in which Python's workers count too.
    pub(super) counter: Option<i64>,
    /// The header's tasks as JSON. They move here from that counter when it reaches zero, until the body is called.
    pub(super) members: Option<String>,
    /// Whether the body was called.
    pub(super) is_done: bool,
}

impl<'a> Record<'a> {
    /// Locks the record, and creates it if it is missing. It then expires after `life`.
    pub(super) async fn lock(
        client: &'a Client,
        tables: &'a ChordTables,
        group: &'a str,
        life: Duration,
    ) -> Result<Self, Fault> {
        let statement = format!(
            "INSERT INTO {} (id, expires) VALUES ($1, now() + {})
             ON CONFLICT (id) DO UPDATE SET expires = excluded.expires
             RETURNING size, counted, counter, members, done",
            tables.chords,
            interval(life)
        );
        let row = client.query_typed_one(&statement, &[(&group, Type::TEXT)]).await?;
        Ok(Record {
            client,
            tables,
            group,
            size: row.try_get("size")?,
            counted: row.try_get("counted")?,
            counter: row.try_get("counter")?,
            members: row.try_get("members")?,
            is_done: row.try_get("done")?,
        })
    }

    pub(super) fn is_complete(&self) -> bool {
        self.members.is_some() || self.size == Some(self.counted)
    }

    /// Forgets all parts and the claim. `counter` is the `ChordCounter` of the chord's next run, if it has one.
    pub(super) async fn restart(&mut self, counter: Option<i64>) -> Result<(), Fault> {
        let delete = format!("DELETE FROM {} WHERE chord = $1", self.tables.parts);
        self.client.execute_typed(&delete, &[(&self.group, Type::TEXT)]).await?;
        let changes = "size = NULL, counted = 0, counter = $2, members = NULL, claimant = NULL, done = false";
        self.update(changes, (&counter, Type::INT8)).await?;
        (self.size, self.counted, self.counter, self.members, self.is_done) = (None, 0, counter, None, false);
        Ok(())
    }

    /// Deletes the parts. The record remains for `life`, so that a late part does not start a new count.
    pub(super) async fn finish(&mut self, life: Duration) -> Result<(), Fault> {
        self.restart(None).await?;
        self.is_done = true;
        self.update(&format!("done = $2, expires = now() + {}", interval(life)), (&true, Type::BOOL)).await
    }

    pub(super) async fn set_size(&mut self, size: i64) -> Result<(), Fault> {
        self.size = Some(size);
        self.update("size = $2", (&size, Type::INT8)).await
    }

    pub(super) async fn set_members(&mut self, members: String) -> Result<(), Fault> {
        self.update("members = $2", (&members, Type::TEXT)).await?;
        self.members = Some(members);
        Ok(())
    }

    /// Stores a part with its encoded result `meta`, and returns whether the part is new.
    pub(super) async fn add(&mut self, part: &ChordPart<'_>, meta: Option<&[u8]>) -> Result<bool, Fault> {
        let (parts, position) = (&self.tables.parts, part.position());
        let row: [(&(dyn ToSql + Sync), Type); 4] = [
            (&self.group, Type::TEXT),
            (&position, Type::INT8),
            (&part.id, Type::TEXT),
            (&meta, Type::BYTEA),
        ];
        let insert = format!(
            "INSERT INTO {parts} (chord, position, id, meta) VALUES ($1, $2, $3, $4) ON CONFLICT DO NOTHING"
        );
        if self.client.execute_typed(&insert, &row).await? == 0 {
            let replace =
                format!("UPDATE {parts} SET meta = $4 WHERE chord = $1 AND position = $2 AND id = $3");
            self.client.execute_typed(&replace, &row).await?;
            return Ok(false);
        }
        self.counted += 1;
        self.update("counted = $2", (&self.counted, Type::INT8)).await.map(|()| true)
    }

    /// Returns false if another claimant has the claim.
    pub(super) async fn claim(&self, claimant: &str) -> Result<bool, Fault> {
        // `now()` is the start of the transaction, which may have waited for its lock.
        let statement = format!(
            "UPDATE {} SET claimant = $2, claimed_until = clock_timestamp() + {}
             WHERE id = $1 AND (claimant IS NULL OR claimant = $2 OR claimed_until <= clock_timestamp())",
            self.tables.chords,
            interval(CHORD_CLAIM)
        );
        let changed = self
            .client
            .execute_typed(&statement, &[(&self.group, Type::TEXT), (&claimant, Type::TEXT)])
            .await?;
        Ok(changed > 0)
    }

    pub(super) async fn parts(&self) -> Result<Vec<Vec<u8>>, Fault> {
        let query = format!("SELECT meta FROM {} WHERE chord = $1 ORDER BY position, id", self.tables.parts);
        let rows = self.client.query_typed(&query, &[(&self.group, Type::TEXT)]).await?;
        rows.iter().map(|row| Ok(row.try_get::<_, Option<_>>(0)?.unwrap_or_default())).collect()
    }

    /// `value` is `$2` in `changes`.
    async fn update(&self, changes: &str, value: (&(dyn ToSql + Sync), Type)) -> Result<(), Fault> {
        let statement = format!("UPDATE {} SET {changes} WHERE id = $1", self.tables.chords);
        self.client.execute_typed(&statement, &[(&self.group, Type::TEXT), value]).await?;
        Ok(())
    }
}
