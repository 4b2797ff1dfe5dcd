//! Commits the writes that have gathered during the last commit by one call of `store_all`.

use std::slice;
use std::sync::Arc;

use celeriac_broker::commit;
use tokio_postgres::types::Type;

use super::connection::{Connection, Parameter};
use super::write::Write;
use crate::Error;
use crate::stores::shared::batcher::Batch;

/// A call takes no further write once it has this many bytes.
const MAX_BYTES: usize = 8 << 20;
const STORE_ALL: &str = "CALL @schema@.store_all($1, $2)";
/// The place of a chord's last part among some ids, from 1.
const LAST_PART: &str = "SELECT (SELECT array_position(@schema@.id_keys($2), last_part) FROM @schema@.chord \
                         WHERE id = @schema@.id_key($1))";

pub(super) struct Writer(pub(super) Arc<Connection>);

impl Batch for Writer {
    type Request = Arc<Write>;
    /// Whether the write has counted the last part of a chord.
    type Answer = Result<bool, Error>;
    const SIZE: usize = 1000;
    const IS_SERIAL: bool = true;

    async fn answer(&self, writes: &[Arc<Write>]) -> Vec<Self::Answer> {
        let mut answers = Vec::with_capacity(writes.len());
        while answers.len() < writes.len() {
            let some = first_call(&writes[answers.len()..]);
            match self.commit(some).await {
                Ok(are_last) => answers.extend(are_last.into_iter().map(Ok)),
                // One of them cannot be stored, and only its own caller gets that error.
                Err(Error::Encode { .. }) if some.len() > 1 => {
                    for one in some {
                        answers
                            .push(self.commit(slice::from_ref(one)).await.map(|is_last| is_last == [true]));
                    }
                }
                Err(error) => answers.extend(some.iter().map(|_| Err(error.clone()))),
            }
        }
        answers
    }
}

impl Writer {
    async fn commit(&self, writes: &[Arc<Write>]) -> Result<Vec<bool>, Error> {
        // All stores lock rows in the order of their ids, against deadlocks. The writes of one id keep their order.
        let mut sorted = Vec::from_iter(writes);
        sorted.sort_by(|one, other| one.id.cmp(&other.id));
        let mut batch = commit::Batch::default();
        for write in sorted {
            batch.append(&write.batch);
        }
        let (facts, bytes, id) = (batch.facts(), batch.bytes(), writes.first().map_or("", |write| &write.id));
        let parameters: [Parameter<'_>; 2] = [(&facts, Type::TEXT), (&bytes, Type::BYTEA)];
        let completed: Vec<String> = self.0.value(id, STORE_ALL, &parameters).await?;
        let mut are_last = vec![false; writes.len()];
        for chord in &completed {
            if let Some(last) = self.last_part(chord, writes).await? {
                are_last[last] = true;
            }
        }
        Ok(are_last)
    }

    /// Which of these writes has completed a chord. Only that part would send the body again after a redelivery, so no
    /// other may send it in its place.
    async fn last_part(&self, chord: &str, writes: &[Arc<Write>]) -> Result<Option<usize>, Error> {
        let parts = writes.iter().enumerate().filter(|(_, write)| write.chord.as_deref() == Some(chord));
        let (places, ids): (Vec<_>, Vec<_>) = parts.map(|(place, write)| (place, write.id.as_str())).unzip();
        let found: Option<i32> = match ids.len() {
            0 | 1 => None,
            _ => self.0.value(chord, LAST_PART, &[(&chord, Type::TEXT), (&ids, Type::TEXT_ARRAY)]).await?,
        };
        let last = found.and_then(|place| places.get(usize::try_from(place - 1).ok()?));
        Ok(last.or(places.last()).copied())
    }
}

/// The writes at the beginning that fit into one call; at least one.
fn first_call(writes: &[Arc<Write>]) -> &[Arc<Write>] {
    let mut size = 0;
    let has_room = |write: &&Arc<Write>| {
        let earlier = size;
        size += write.batch.size();
        earlier < MAX_BYTES
    };
    &writes[..writes.iter().take_while(has_room).count()]
}
