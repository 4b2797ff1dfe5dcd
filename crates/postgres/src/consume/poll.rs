//! One call of the procedure `end_and_poll`, which commits ends, settles rows, claims messages and renews the lease (`sql/broker/polling.sql`).
//! A row is a stored message. The owner is the consuming connection, and it claims a message by taking it for delivery.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use celeriac_broker::Error;
use tokio_postgres::Row;
use tokio_postgres::types::{FromSql, Type};

use super::ends::Load;
use crate::link::{Link, Parameter, column};
use crate::topology::lapsed;

/// How a row that the owner holds is settled.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum End {
    Acknowledged,
    Requeued,
    /// It returns as if it had not been delivered, with the headers of this JSON object.
    Fresh(String),
}

/// How many messages a queue may give.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Room {
    Own(usize),
    /// The room that the previous queue of the poll has not used, since both share one prefetch limit.
    Rest,
}

#[derive(Debug, Default)]
pub(super) struct Poll {
    pub ends: Vec<(i64, End)>,
    pub queues: Vec<(Arc<str>, Room)>,
}

#[derive(Debug, Default)]
pub(super) struct Answer {
    /// For each queue of the poll, its messages, and the time after which the server expects to have more.
    pub queues: Vec<(Vec<Claimed>, Option<Duration>)>,
    /// After a renewal, the queues that the owner still consumes.
    pub consumed: Option<Vec<String>>,
    /// The ids and process names of this machine's silent owners. The caller checks whether these processes are gone.
    pub suspects: Vec<(i64, String)>,
    /// After a renewal, whether commits wait for a standby.
    pub is_replicated: Option<bool>,
    /// For each end, what has kept it from being committed.
    pub obstacles: Vec<Option<String>>,
}

#[derive(Debug, Default)]
pub(super) struct Claimed {
    /// The id of its row. A transient message, such as an event, is deleted on delivery and has none.
    pub id: Option<i64>,
    pub is_redelivered: bool,
    pub added_headers: Option<String>,
    pub envelope: Bytes,
    pub body: Bytes,
}

impl Poll {
    pub(super) async fn call(&self, link: &Link, owner: i64, load: &Load) -> Result<Answer, Error> {
        let (mut acknowledged, mut returns) = (Vec::new(), Vec::new());
        for (id, end) in &self.ends {
            match end {
                End::Acknowledged => acknowledged.push(*id),
                End::Requeued => returns.push((*id, None)),
                End::Fresh(headers) => returns.push((*id, Some(headers.as_str()))),
            }
        }
        let (returned, fresh): (Vec<_>, Vec<_>) = returns.into_iter().unzip();
        let number = |room| if let Room::Own(count) = room { i32::try_from(count).ok() } else { None };
        let (queues, rooms): (Vec<_>, Vec<_>) =
            self.queues.iter().map(|(queue, room)| (&**queue, number(*room))).unzip();
        let (ends, bytes) = load.encode().unzip();
        let parameters: [Parameter<'_>; 8] = [
            (&owner, Type::INT8),
            (&acknowledged, Type::INT8_ARRAY),
            (&returned, Type::INT8_ARRAY),
            (&fresh, Type::TEXT_ARRAY),
            (&queues, Type::TEXT_ARRAY),
            (&rooms, Type::INT4_ARRAY),
            (&ends, Type::TEXT),
            (&bytes, Type::BYTEA),
        ];
        read(&link.row("CALL @schema@.end_and_poll($1, $2, $3, $4, $5, $6, $7, $8)", &parameters).await?)
    }
}

/// The answer has one array for each field of the messages, in the order of their queues, and the count for each queue.
/// Its columns: 0 `is_alive`; by queue 1 `counts`, 2 `waits`; by message 3 `ids`, 4 `redelivered`, 5 `headers`,
/// 6 `envelopes`, 7 `bodies`; after a renewal 8 `consumed`, 9 `suspects`, 10 `processes`, 11 `is_replicated`;
/// by end 12 `obstacles`.
fn read(row: &Row) -> Result<Answer, Error> {
    fn list<'a, T: FromSql<'a>>(row: &'a Row, index: usize) -> Result<impl Iterator<Item = T>, Error> {
        Ok(column::<Option<Vec<T>>>(row, index)?.into_iter().flatten())
    }
    // The first column is false if the owner's lease has ended.
    if !column::<bool>(row, 0)? {
        return Err(lapsed());
    }
    let contents = list(row, 6)?.map(Bytes::copy_from_slice).zip(list(row, 7)?.map(Bytes::copy_from_slice));
    let mut messages = list(row, 3)?.zip(list(row, 4)?).zip(list(row, 5)?).zip(contents).map(
        |(((id, is_redelivered), added_headers), (envelope, body))| Claimed {
            id,
            is_redelivered,
            added_headers,
            envelope,
            body,
        },
    );
    let queues = list::<i32>(row, 1)?.zip(list::<Option<f64>>(row, 2)?).map(|(count, wait)| {
        let wait = wait.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
        (messages.by_ref().take(count.unsigned_abs() as usize).collect(), wait)
    });
    Ok(Answer {
        queues: queues.collect(),
        consumed: column(row, 8)?,
        is_replicated: column(row, 11)?,
        obstacles: list(row, 12)?.collect(),
        suspects: list(row, 9)?.zip(list(row, 10)?).collect(),
    })
}
