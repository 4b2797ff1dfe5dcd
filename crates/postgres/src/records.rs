//! Reads the view `task` (`sql/results/tasks.sql`), and the failed tasks that rows keep (`sql/results/retrying.sql`).

use async_trait::async_trait;
use bytes::Bytes;
use celeriac_broker::Error;
use celeriac_broker::parts::{FailedRecord, Retried, TaskRecord, TaskRecords};
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use crate::life::Life;
use crate::link::{Parameter, column};
use crate::row;

const FIND: &str = "SELECT status, name, queue, worker, argsrepr, kwargsrepr, parent_id, root_id, group_id,
        coalesce(error, result::text), traceback, retried_as, date_part('epoch', sent_at), date_part('epoch', due_at),
        date_part('epoch', started_at), date_part('epoch', ended_at), coalesce(retries, 0), can_retry
    FROM @schema@.find_task($1)";
const FAILED_IDS: &str = "SELECT id FROM (
        SELECT id, stored_at FROM @schema@.kept_failure WHERE $1 IS NULL OR id = ANY (ARRAY(SELECT unnest(@schema@.id_keys($1))))
        ORDER BY stored_at DESC LIMIT $2
    ) AS newest ORDER BY stored_at";
const FAILED: &str = "SELECT envelope, CASE WHEN $2 THEN body ELSE '' END, facts ->> 'routing_key',
        coalesce(@schema@.json_of(details) ->> 'worker', ''), coalesce(@schema@.json_of(details) ->> 'error', ''),
        coalesce(@schema@.json_of(meta) ->> 'traceback', ''),
        date_part('epoch', stored_at), date_part('epoch', coalesce(expires_at, 'infinity'))
    FROM @schema@.kept_failure WHERE id = ANY ($1) ORDER BY stored_at";

#[async_trait]
impl TaskRecords for Life {
    async fn find(&self, id: &str) -> Result<Option<TaskRecord>, Error> {
        let rows = self.link()?.rows(FIND, &[(&row::text(id), Type::TEXT)]).await?;
        rows.first().map(task).transpose()
    }

    async fn count_failed(&self, most: u32) -> Result<u64, Error> {
        let sql = "SELECT count(*) FROM (SELECT FROM @schema@.kept_failure ORDER BY stored_at DESC LIMIT $1) AS newest";
        self.link()?.value(sql, &[(&i64::from(most), Type::INT8)]).await.map(i64::unsigned_abs)
    }

    async fn failed_ids(&self, among: Option<&[String]>, newest: u32) -> Result<Vec<String>, Error> {
        let among = among.map(|ids| Vec::from_iter(ids.iter().map(|id| row::text(id))));
        let parameters: [Parameter<'_>; 2] = [(&among, Type::TEXT_ARRAY), (&i64::from(newest), Type::INT8)];
        self.link()?.rows(FAILED_IDS, &parameters).await?.iter().map(|one| column(one, 0)).collect()
    }

    async fn failed(&self, ids: &[String], has_bodies: bool) -> Result<Vec<FailedRecord>, Error> {
        let parameters: [Parameter<'_>; 2] = [(&ids, Type::TEXT_ARRAY), (&has_bodies, Type::BOOL)];
        self.link()?.rows(FAILED, &parameters).await?.iter().map(failure).collect()
    }

    async fn retry(&self, id: &str, new_id: &str) -> Result<Retried, Error> {
        let (link, id) = (self.link()?, row::text(id));
        let parameters: [Parameter<'_>; 2] = [(&id, Type::TEXT), (&new_id, Type::TEXT)];
        let retried: Option<bool> =
            link.value("CALL @schema@.retry_alone($1, $2::uuid)", &parameters).await?;
        Ok(retried.map_or(Retried::NotKept, |is_sent| if is_sent { Retried::Now } else { Retried::Never }))
    }

    async fn discard_failed(&self, id: &str) -> Result<(), Error> {
        let sql = "CALL @schema@.discard_failed_alone($1)";
        self.link()?.rows(sql, &[(&row::text(id), Type::TEXT)]).await.map(drop)
    }
}

fn task(one: &Row) -> Result<TaskRecord, Error> {
    Ok(TaskRecord {
        status: column(one, 0)?,
        name: column(one, 1)?,
        queue: column(one, 2)?,
        worker: column(one, 3)?,
        argsrepr: column(one, 4)?,
        kwargsrepr: column(one, 5)?,
        parent_id: column(one, 6)?,
        root_id: column(one, 7)?,
        group_id: column(one, 8)?,
        outcome: column(one, 9)?,
        traceback: column(one, 10)?,
        retried_as: column(one, 11)?,
        sent: column(one, 12)?,
        due: column(one, 13)?,
        started: column(one, 14)?,
        ended: column(one, 15)?,
        retries: column(one, 16).map(i32::unsigned_abs)?,
        can_retry: column(one, 17)?,
    })
}

fn failure(one: &Row) -> Result<FailedRecord, Error> {
    let bytes = |index| column(one, index).map(Bytes::copy_from_slice);
    Ok(FailedRecord {
        message: row::read(bytes(0)?, bytes(1)?, None).message,
        queue: column(one, 2)?,
        worker: column(one, 3)?,
        error: column(one, 4)?,
        traceback: column(one, 5)?,
        failed: column(one, 6)?,
        expires: column(one, 7)?,
    })
}
