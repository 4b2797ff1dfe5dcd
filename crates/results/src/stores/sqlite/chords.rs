//! Counts the parts of chords. The worker that counts the last one gets the *claim*, a lease on calling the body. Each
//! operation runs inside a transaction that writes, so processes take turns.

use bytes::Bytes;
use rusqlite::{Connection, Result, params};

use crate::chord::Claim;

/// An operation on the chord of one group. In `Count`, `meta` is the part's encoded result, and `again` says that the
/// part may be counted already. `Renew` extends the claim, and `Finish` records that the body was called.
pub(super) enum Operation {
    SetSize(i64),
    Count { position: i64, id: String, meta: Bytes, again: bool, claimant: String },
    Renew { claimant: String },
    Finish,
}

/// The times of one operation, in milliseconds since 1970.
#[derive(Clone, Copy)]
pub(super) struct Times {
    pub(super) now: i64,
    /// When a claim ends that is granted now.
    pub(super) claim_end: i64,
    /// When the chord expires.
    pub(super) expires: Option<i64>,
}

/// `Granted` has the encoded parts in their order after `Count`, and none after `Renew`. `Needless` means that the
/// caller has no body to call, and `Taken` that another worker has the claim.
pub(super) type Answer = Claim<Vec<Vec<u8>>>;

pub(super) fn apply(
    database: &Connection,
    group: &str,
    operation: &Operation,
    times: Times,
) -> Result<Answer> {
    let chord = Chord { database, group, times };
    match operation {
        Operation::SetSize(size) => {
            chord.open()?;
            database
                .prepare_cached("UPDATE celeriac_chord SET size = ?2 WHERE id = ?1")?
                .execute(params![group, size])?;
            Ok(Claim::Needless)
        }
        Operation::Count { again: true, .. } | Operation::Renew { .. } if chord.is_done()? => {
            Ok(Claim::Needless)
        }
        Operation::Count { position, id, meta, claimant, .. } => {
            chord.open()?;
            if !chord.count(*position, id, meta)? {
                return Ok(Claim::Needless);
            }
            Ok(if chord.claim(claimant)? { Claim::Granted(chord.parts()?) } else { Claim::Taken })
        }
        Operation::Renew { claimant } => {
            chord.open()?;
            Ok(if chord.claim(claimant)? { Claim::Granted(Vec::new()) } else { Claim::Taken })
        }
        Operation::Finish => chord.finish().map(|()| Claim::Needless),
    }
}

/// Deletes at most `limit` expired chords, and returns their number.
pub(super) fn sweep(database: &Connection, now: i64, limit: usize) -> Result<usize> {
    let expired = "SELECT id FROM celeriac_chord WHERE expires <= ?1 ORDER BY expires, id LIMIT ?2";
    let delete = |rows: &str| {
        database
            .prepare_cached(&format!("DELETE FROM {rows} IN ({expired})"))?
            .execute(params![now, limit as i64])
    };
    delete("celeriac_chord_part WHERE chord")?;
    delete("celeriac_chord WHERE id")
}

struct Chord<'a> {
    database: &'a Connection,
    group: &'a str,
    times: Times,
}

impl Chord<'_> {
    fn is_done(&self) -> Result<bool> {
        self.database
            .prepare_cached("SELECT 1 FROM celeriac_chord WHERE id = ?1 AND done")?
            .exists([self.group])
    }

    /// Creates the chord, or renews its expiry time. If the chord is done, it was sent again and starts anew.
    fn open(&self) -> Result<()> {
        let open = "INSERT INTO celeriac_chord (id, expires) VALUES (?1, ?2)
                    ON CONFLICT (id) DO UPDATE SET done = 0, expires = ?2";
        self.database.prepare_cached(open)?.execute(params![self.group, self.times.expires]).map(drop)
    }

    /// Stores a part, and counts it if it is new. Returns whether all parts are counted.
    fn count(&self, position: i64, id: &str, meta: &[u8]) -> Result<bool> {
        let part = params![self.group, position, id, meta];
        let replace =
            "UPDATE celeriac_chord_part SET meta = ?4 WHERE chord = ?1 AND position = ?2 AND id = ?3";
        let is_new = self.database.prepare_cached(replace)?.execute(part)? == 0;
        if is_new {
            let insert =
                "INSERT INTO celeriac_chord_part (chord, position, id, meta) VALUES (?1, ?2, ?3, ?4)";
            self.database.prepare_cached(insert)?.execute(part)?;
        }
        let count =
            "UPDATE celeriac_chord SET counted = counted + ?2 WHERE id = ?1 RETURNING counted IS size";
        self.database.prepare_cached(count)?.query_row(params![self.group, is_new], |row| row.get(0))
    }

    /// Returns false if another claimant has the claim.
    fn claim(&self, claimant: &str) -> Result<bool> {
        let claim = "UPDATE celeriac_chord SET claimant = ?2, claimed_until = ?3
                     WHERE id = ?1 AND (claimant IS NULL OR claimant = ?2 OR claimed_until <= ?4)";
        let Times { now, claim_end, .. } = self.times;
        Ok(self.database.prepare_cached(claim)?.execute(params![self.group, claimant, claim_end, now])? > 0)
    }

    fn parts(&self) -> Result<Vec<Vec<u8>>> {
        let parts = "SELECT meta FROM celeriac_chord_part WHERE chord = ?1 ORDER BY position, id";
        self.database.prepare_cached(parts)?.query_map([self.group], |row| row.get(0))?.collect()
    }

    /// Deletes the parts. The chord's row remains, marked as done, so that a late part does not start a new count.
    fn finish(&self) -> Result<()> {
        self.database
            .prepare_cached("DELETE FROM celeriac_chord_part WHERE chord = ?1")?
            .execute([self.group])?;
        let mark = "INSERT OR REPLACE INTO celeriac_chord (id, done, expires) VALUES (?1, 1, ?2)";
        self.database.prepare_cached(mark)?.execute(params![self.group, self.times.expires]).map(drop)
    }
}
