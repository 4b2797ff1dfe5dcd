//! Counts the parts of chords with Celery's keys (`celery/backends/redis.py`, `on_chord_part_return`).
//!
//! The worker that counts the last part gets the *claim*, a lease on calling the body. `lua/count_part.lua` decides
//! that. The keys of a chord end in `.j` (the parts), `.s` (the size), `.t` (the number of additional parts), `.d` (the
//! counted ids), `.c` (the claim) and `.b` (a backup of the parts). The key without a suffix is the saved group.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use celeriac_protocol::TaskMeta;
use redis::{Cmd, Value};
use tokio::time::sleep;
use uuid::Uuid;

use super::connection::Connection;
use super::keys::{self, Keys};
use super::script::Script;
use super::transaction::{self, LARGE};
use super::{chord_part, denial};
use crate::backoff::WORKER_RETRIES;
use crate::chord::{CHORD_CLAIM, Claim};
use crate::stores::shared::groups;
use crate::{ChordHeader, ChordPart, Error, Settings};

const COUNT_PART: &str = include_str!("lua/count_part.lua");
const FINISH_CHORD: &str = include_str!("lua/finish_chord.lua");
const RENEW_CLAIM: &str = include_str!("lua/renew_claim.lua");
const SHORTEN_CLAIM: &str = include_str!("lua/shorten_claim.lua");

/// A Python worker's claim lasts for all the retries of `task_publish_retry_policy`, which may be hours, even if that
/// worker is dead. A part that has waited this long shortens the claim.
const MAX_CLAIM_WAIT: Duration = Duration::from_secs(20);

pub(super) struct Chords {
    connection: Arc<Connection>,
    keys: Arc<Keys>,
    settings: Arc<Settings>,
    count_part: Script,
    finish_chord: Script,
    renew_claim: Script,
}

impl Chords {
    pub(super) fn new(connection: Arc<Connection>, keys: Arc<Keys>, settings: Arc<Settings>) -> Self {
        Chords {
            connection,
            keys,
            settings,
            count_part: Script::new(COUNT_PART),
            finish_chord: Script::new(FINISH_CHORD),
            renew_claim: Script::new(RENEW_CLAIM),
        }
    }

    /// Like [`claim`](Self::claim), but only a part that may be counted already (`again`) waits for another claimant.
    pub(super) async fn count_anonymously(&self, part: &ChordPart<'_>) -> Result<Option<ChordHeader>, Error> {
        let claimant = Uuid::new_v4().simple().to_string();
        if part.again {
            return self.claim(part, &claimant).await;
        }
        Ok(if let Claim::Granted(header) = self.count(*part, &claimant).await? { Some(header) } else { None })
    }

    /// Counts a part, and waits while another worker has the claim. Returns the header if `claimant` gets it.
    pub(super) async fn claim(
        &self,
        part: &ChordPart<'_>,
        claimant: &str,
    ) -> Result<Option<ChordHeader>, Error> {
        // The first attempt counts the part, so all later ones say that it may be counted already.
        let mut again = part.again;
        let claimed = Claim::wait(|| {
            self.count(ChordPart { again: std::mem::replace(&mut again, true), ..*part }, claimant)
        });
        tokio::select! {
            biased;
            claimed = claimed => claimed,
            never = self.shorten_claim(part.group) => never,
        }
    }

    /// Shortens another worker's claim after [`MAX_CLAIM_WAIT`]. It does so once, or waiting parts would keep renewing it.
    async fn shorten_claim(&self, group: &str) -> ! {
        let mut call = redis::cmd("EVAL");
        sleep(MAX_CLAIM_WAIT).await;
        call.arg(SHORTEN_CLAIM).arg(1).arg(self.keys.group(group, ".c")).arg(CHORD_CLAIM.as_secs());
        drop(self.connection.run(&call).await);
        std::future::pending().await
    }

    /// The script returns nil if parts are missing or the body was called, and 1 if another worker has the claim.
    async fn count(&self, part: ChordPart<'_>, claimant: &str) -> Result<Claim<ChordHeader>, Error> {
        match self.add(part, claimant).await? {
            Value::Nil => Ok(Claim::Needless),
            Value::Int(_) => Ok(Claim::Taken),
            // The claim is granted. The script returns the saved group, which may be empty, and the number of parts.
            Value::Array(answer) => match <[Value; 2]>::try_from(answer) {
                Ok([Value::BulkString(saved), Value::Int(count)]) => {
                    self.header(part.group, saved, count.try_into().unwrap_or_default()).await
                }
                other => Err(invalid(part.group, &Value::Array(other.map_or_else(|all| all, Vec::from)))),
            },
            other => Err(invalid(part.group, &other)),
        }
    }

    /// Adds a part, and returns the answer of `count_part.lua`. Usually the script does everything, as its step `all`.
    ///
    /// A large part would be slow in a script, so a transaction adds it between the script's steps `before` and
    /// `after`. If the part must not be added, `before` moves the parts to the backup key, and the `RENAME` after the
    /// addition restores them. If Redis refuses the transaction, the step `all` takes over.
    async fn add(&self, part: ChordPart<'_>, claimant: &str) -> Result<Value, Error> {
        let data = chord_part::encode(&self.settings, &part)?;
        let beginnings = chord_part::beginnings(&self.settings, part.id)?;
        let index = part.index.map_or_else(|| "+inf".to_owned(), |index| index.to_string());
        let counted_id = format!("{}:{index}", part.id);
        let keys = [".j", ".t", ".s", "", ".d", ".c", ".b"].map(|suffix| self.keys.group(part.group, suffix));
        let (ordered, may_be_counted) = (self.settings.chord_ordered, AtomicBool::new(part.again));
        let add_arguments = |call: &mut Cmd, step: &str, data: &[u8], may_have_run: bool| {
            call.arg(keys.len()).arg(&keys[..]).arg(step).arg(data).arg(&index).arg(u8::from(ordered));
            call.arg(self.settings.seconds().unwrap_or_default()).arg(&counted_id);
            call.arg(claimant).arg(CHORD_CLAIM.as_secs()).arg(u8::from(part.again));
            // Once an attempt may have counted the part, all later ones pass the prefixes of its encoded form. By
            // these, the script finds and replaces the earlier copy.
            if may_be_counted.fetch_or(may_have_run, Relaxed) || may_have_run {
                call.arg(&beginnings);
            }
        };
        let attempt = |mut socket, may_have_run| {
            let [before, after] = ["before", "after"].map(|step| {
                let mut call = redis::cmd("EVAL");
                add_arguments(call.arg(COUNT_PART), step, &[], may_have_run);
                call
            });
            let ([parts, .., backup], data) = (&keys, data.as_ref());
            let add = if ordered { Cmd::zadd(parts, data, &index) } else { Cmd::rpush(parts, data) };
            let commands = [before, add, Cmd::rename(backup, parts), after];
            async move {
                let answers = transaction::commit(&mut socket, commands).await?.unwrap_or_default();
                // `RENAME` fails if there is no backup.
                let Ok([before, added, _, after]) = <[Value; 4]>::try_from(answers) else { return Ok(None) };
                before.extract_error().and(added.extract_error()).and(after.extract_error()).map(Some)
            }
        };
        if data.len() > LARGE
            && let Some(answer) = transaction::run(&self.connection, WORKER_RETRIES, attempt).await?.flatten()
        {
            return Ok(answer);
        }
        self.count_part
            .run(&self.connection, WORKER_RETRIES, |call, may_have_run| {
                add_arguments(call, "all", &data, may_have_run)
            })
            .await
    }

    /// Extends the claim, and waits while another worker has it (`Taken`). Returns false if the body was called.
    pub(super) async fn renew(&self, group: &str, claimant: &str) -> Result<bool, Error> {
        let add_arguments = |call: &mut Cmd, _| {
            call.arg(1).arg(self.keys.group(group, ".c")).arg(claimant).arg(CHORD_CLAIM.as_secs());
        };
        let ask = || async {
            Ok(match self.renew_claim.run(&self.connection, WORKER_RETRIES, add_arguments).await? {
                Value::Nil => Claim::Needless,
                Value::Int(_) => Claim::Taken,
                _ => Claim::Granted(()),
            })
        };
        Ok(Claim::wait(ask).await?.is_some())
    }

    /// Reads the parts once the script has counted `count` of them and granted the claim. It is a separate command,
    /// because all parts together may be too large for a script.
    async fn header(&self, group: &str, saved: Vec<u8>, count: usize) -> Result<Claim<ChordHeader>, Error> {
        let mut read = redis::cmd(if self.settings.chord_ordered { "ZRANGE" } else { "LRANGE" });
        read.arg(self.keys.group(group, ".j")).arg(0).arg(-1);
        // `denial::run` runs a command, and names it and its keys in the error if Redis's ACL refuses it.
        let parts = denial::run(&self.connection, &read).await?;
        let parts = parts.into_sequence().map_err(|other| invalid(group, &other))?;
        let settings = self.settings.for_parts();
        let decode = |part| match part {
            Value::BulkString(data) => chord_part::decode(&settings, group, data),
            other => Err(invalid(group, &other)),
        };
        let mut parts = parts.into_iter().map(decode).collect::<Result<Vec<TaskMeta>, _>>()?;
        if parts.len() > count {
            // Meanwhile, a Celery before 5.7 has counted a part for the second time.
            let mut ids = HashSet::new();
            parts.retain(|part| ids.insert(part.id.clone()));
        }
        if parts.len() < count {
            // The claim has expired, and another worker has called the body.
            return Ok(Claim::Taken);
        }
        let saved = if saved.is_empty() { None } else { Some(groups::decode(&self.settings, group, saved)?) };
        Ok(Claim::Granted(ChordHeader { parts, saved }))
    }

    pub(super) async fn set_size(&self, group: &str, size: usize) -> Result<(), Error> {
        // A chord that is sent again has the same id, and its body may have been called before.
        denial::run(&self.connection, &Cmd::del(self.keys.group(group, ".c"))).await?;
        let set = keys::set(&self.keys.group(group, ".s"), size, &self.settings);
        denial::run(&self.connection, &set).await.map(drop)
    }

    pub(super) async fn finish(&self, group: &str) -> Result<(), Error> {
        let keys = [".j", ".t", ".s", ".d", ".c"].map(|suffix| self.keys.group(group, suffix));
        let add_arguments = |call: &mut Cmd, _| {
            call.arg(keys.len()).arg(&keys[..]).arg(self.settings.chord_done_expires().as_secs());
        };
        self.finish_chord.run(&self.connection, WORKER_RETRIES, add_arguments).await.map(drop)
    }
}

fn invalid(group: &str, answer: &Value) -> Error {
    Error::invalid(group, format!("unexpected reply from Redis for its chord: {answer:?}"))
}
