//! The `ChordCounter` of django-celery-results (`backends/database.py`, `apply_chord` and `on_chord_part_return`).

use celeriac_postgres_client::Fault;
use celeriac_protocol::Value;
use celeriac_protocol::codec::{self, Accept, Serializer};
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use crate::Saved;

const TABLE: &str = "django_celery_results_chordcounter";
/// The limit for the nesting of the members' JSON. The last task of a chain has each earlier one as a nested parent.
const MAX_DEPTH: usize = 512;

/// A counter that this transaction has locked.
pub(super) struct Counter<'a> {
    client: &'a Client,
    pub(super) id: i64,
    /// The number of parts that are not counted yet.
    pub(super) count: i32,
}

impl<'a> Counter<'a> {
    /// Creates the counter of a chord, whose *members* are the tasks `ids` of its header. If the chord is sent again
    /// with the same members, it keeps its count. With other members, it gets a new `id`, which marks a new run.
    pub(super) async fn create(client: &Client, group: &str, ids: &[String]) -> Result<(), Fault> {
        let members = Value::List(ids.iter().map(|id| Saved::result(id)).collect());
        let members = codec::encode(&members, Serializer::Json, None)
            .map_err(|error| Fault::Unfit(error.to_string()))?;
        let members = String::from_utf8_lossy(&members.data);
        let count = i32::try_from(ids.len()).unwrap_or(i32::MAX);
        let statement = format!(
            "INSERT INTO {TABLE} AS stored (group_id, sub_tasks, count) VALUES ($1, $2, $3)
             ON CONFLICT (group_id) DO UPDATE SET id = excluded.id, sub_tasks = $2, count = $3
             WHERE stored.sub_tasks <> $2"
        );
        client
            .execute_typed(&statement, &[(&group, Type::TEXT), (&members, Type::TEXT), (&count, Type::INT4)])
            .await?;
        Ok(())
    }

    /// Locks the counter of a chord, if it has one.
    pub(super) async fn lock(client: &'a Client, group: &str) -> Result<Option<Self>, Fault> {
        if let Some(counter) = Self::select(client, group).await? {
            return Ok(Some(counter));
        }
        // A Django view may create the counter inside a transaction, and a quick part may end before that commits. A
        // `SELECT` misses such a row, but an insert of the same key waits for it. So this inserts one, and undoes that.
        let probe = format!(
            "INSERT INTO {TABLE} (group_id, sub_tasks, count) VALUES ($1, '[]', 0) ON CONFLICT DO NOTHING"
        );
        client.batch_execute("SAVEPOINT probe").await?;
        client.execute_typed(&probe, &[(&group, Type::TEXT)]).await?;
        client.batch_execute("ROLLBACK TO probe; RELEASE probe").await?;
        Self::select(client, group).await
    }

    async fn select(client: &'a Client, group: &str) -> Result<Option<Self>, Fault> {
        let query = format!("SELECT id::bigint, count FROM {TABLE} WHERE group_id = $1 FOR UPDATE");
        let row = client.query_typed_opt(&query, &[(&group, Type::TEXT)]).await?;
        row.map(|row| Ok(Counter { client, id: row.try_get(0)?, count: row.try_get(1)? })).transpose()
    }

    pub(super) async fn set(&self, count: i32) -> Result<(), Fault> {
        let statement = format!("UPDATE {TABLE} SET count = $2 WHERE id = $1");
        self.client.execute_typed(&statement, &[(&self.id, Type::INT8), (&count, Type::INT4)]).await?;
        Ok(())
    }

    /// The members as JSON, for [`read_members`].
    pub(super) async fn members(&self) -> Result<String, Fault> {
        let query = format!("SELECT sub_tasks FROM {TABLE} WHERE id = $1");
        Ok(self.client.query_typed_one(&query, &[(&self.id, Type::INT8)]).await?.try_get(0)?)
    }

    pub(super) async fn delete(&self) -> Result<(), Fault> {
        let statement = format!("DELETE FROM {TABLE} WHERE id = $1");
        self.client.execute_typed(&statement, &[(&self.id, Type::INT8)]).await?;
        Ok(())
    }
}

/// The header of a chord in the format of [`Saved`]. Its members are JSON, whatever `result_serializer` says.
pub(super) fn read_members(group: &str, members: &str) -> Result<Value, Fault> {
    let body = codec::body_of(Serializer::Json, members.to_owned());
    let mut accept = Accept::default();
    accept.max_depth = MAX_DEPTH;
    match codec::decode(&body, &accept) {
        Ok(Value::List(members)) => Ok(Saved::group(group, members)),
        Ok(other) => Err(Fault::Invalid(format!("its chord's members are a {}", other.type_name()))),
        Err(error) => Err(Fault::Invalid(format!("its chord's members: {error}"))),
    }
}
