//! Marks the tasks of dead workers before they return to their queues, so that the next worker can tell them from those that a
//! living one has returned.

use celeriac_broker::{ABANDONED_AT, Error};
use tokio_postgres::types::Type;

use crate::link::Link;

/// The sweep returns the rows of a silent owner without a mark, so workers mark them during its last 45 s, in which each looks
/// twice. After an outage all owners have been silent, and get time to come back.
const MARK: &str = "
    WITH dead AS MATERIALIZED (
        SELECT id, jsonb_build_object($1, ceil(extract(epoch FROM renewed_at))::bigint) AS mark FROM @schema@.owner
        WHERE id = $2 OR has_lapsed AND lost_after > interval '45 s'
            AND clock_timestamp() - renewed_at >= lost_after - interval '45 s'
            AND (SELECT swept_at - watched_since >= interval '10 s' FROM @schema@.sweep WHERE id)
    )
    UPDATE @schema@.message AS one
    SET added_headers = coalesce(added_headers, '{}') || (SELECT mark FROM dead WHERE dead.id = one.owner)
    WHERE id = ANY (ARRAY(
        SELECT held.id FROM dead, LATERAL (
            SELECT id FROM @schema@.message
            WHERE owner = dead.id AND task_id IS NOT NULL AND (added_headers @> dead.mark) IS NOT TRUE FOR UPDATE SKIP LOCKED
        ) AS held
    ))";

/// Marks the tasks of an owner that is `gone` for certain, and of those that are about to count as lost.
pub(super) async fn mark(link: &Link, gone: Option<i64>) -> Result<(), Error> {
    let marked = link.rows(MARK, &[(&ABANDONED_AT, Type::TEXT), (&gone, Type::INT8)]).await;
    marked.map(drop).inspect_err(|error| tracing::debug!("cannot mark the tasks of dead workers: {error}"))
}
