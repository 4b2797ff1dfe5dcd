//! Reads results and statuses. Concurrent reads share one statement.

use std::sync::Arc;

use tokio_postgres::types::Type;

use super::connection::{Connection, Session};
use crate::Error;
use crate::stores::shared::batcher::Batch;

pub(super) const IDS_PER_QUERY: usize = 1000;
const READ: &str = "SELECT * FROM @schema@.read_results($1, $2)";
const AWAIT: &str = "CALL @schema@.await_results($1, $2)";
const STATUSES: &str = "SELECT ARRAY(SELECT @schema@.status_of(id) FROM unnest($1) AS id)";

/// Which states a read asks for.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Wanted {
    Any,
    Final,
    /// Like `Final`. If the connection listens, it also gets notifications of these tasks for a minute.
    Notified,
}

pub(super) struct Results(pub(super) Arc<Connection>);

pub(super) struct Statuses(pub(super) Arc<Connection>);

impl Batch for Results {
    type Request = String;
    type Answer = Result<Option<Vec<u8>>, Error>;
    const SIZE: usize = IDS_PER_QUERY;
    const IS_SERIAL: bool = true;

    async fn answer(&self, ids: &[String]) -> Vec<Self::Answer> {
        for_each(ids, read(&self.0, ids, Wanted::Any).await)
    }
}

impl Batch for Statuses {
    type Request = String;
    type Answer = Result<Option<String>, Error>;
    const SIZE: usize = IDS_PER_QUERY;
    const IS_SERIAL: bool = true;

    async fn answer(&self, ids: &[String]) -> Vec<Self::Answer> {
        for_each(ids, self.0.value("", STATUSES, &[(&ids, Type::TEXT_ARRAY)]).await)
    }
}

/// The stored dict of each task, if it has one.
pub(super) async fn read(
    connection: &Connection,
    ids: &[String],
    wanted: Wanted,
) -> Result<Vec<Option<Vec<u8>>>, Error> {
    let mut found = vec![None; ids.len()];
    loop {
        let missing = ids.iter().zip(&mut found).filter(|(_, data)| data.is_none());
        let (names, mut slots): (Vec<_>, Vec<_>) = missing.unzip();
        let (names, only_final) = (&names, wanted != Wanted::Any);
        let ask = |session: Arc<Session>| async move {
            let sql = if wanted == Wanted::Notified && session.listens() { AWAIT } else { READ };
            let row = session.row(sql, &[(names, Type::TEXT_ARRAY), (&only_final, Type::BOOL)]).await?;
            Ok((row.try_get(0)?, row.try_get(1)?, row.try_get(2)?))
        };
        let (places, metas, is_cut): (Vec<i32>, Vec<Vec<u8>>, bool) = connection.run("", ask).await?;
        for (place, meta) in places.into_iter().zip(metas) {
            if let Some(slot) = usize::try_from(place - 1).ok().and_then(|place| slots.get_mut(place)) {
                **slot = Some(meta);
            }
        }
        if !is_cut {
            return Ok(found);
        }
    }
}

/// Gives each caller its own answer, or the error of all.
fn for_each<T>(ids: &[String], answers: Result<Vec<T>, Error>) -> Vec<Result<T, Error>> {
    match answers {
        Ok(answers) => answers.into_iter().map(Ok).collect(),
        Err(error) => ids.iter().map(|_| Err(error.clone())).collect(),
    }
}
