//! Reads the header of a chord: its counted parts, and its saved group (`sql/results/chords.sql`).

use std::collections::HashSet;
use std::sync::Arc;

use tokio_postgres::types::Type;

use super::connection::{Connection, Session, storable};
use crate::stores::shared::groups;
use crate::{ChordHeader, ChordPart, Error, Settings};

const READ: &str = "SELECT * FROM @schema@.read_chord($1, $2)";
const IS_OPEN: &str =
    "SELECT EXISTS (SELECT FROM @schema@.chord WHERE id = @schema@.id_key($1) AND NOT is_done)";

struct Page {
    places: Vec<Option<i64>>,
    metas: Vec<Vec<u8>>,
    saved: Option<Vec<u8>>,
    /// The id after which the next page begins.
    last: Option<String>,
}

pub(super) async fn read(
    connection: &Connection,
    settings: &Settings,
    group: &str,
    uncounted: &[ChordPart<'_>],
) -> Result<ChordHeader, Error> {
    let (mut parts, mut saved, mut after) = (Vec::new(), None, None);
    loop {
        let page = read_page(connection, group, after.as_deref()).await?;
        for (place, data) in page.places.into_iter().zip(page.metas) {
            parts.push((place.unwrap_or(i64::MAX), settings.decode(group, data)?));
        }
        (saved, after) = (saved.or(page.saved), page.last);
        if after.is_none() {
            break;
        }
    }
    let mut known: HashSet<_> = parts.iter().map(|(place, meta)| (*place, meta.id.as_str())).collect();
    let further: Vec<_> = uncounted.iter().filter(|part| known.insert((part.position(), part.id))).collect();
    parts.extend(further.into_iter().map(|part| (part.position(), part.meta())));
    parts.sort_by(|(one, first), (other, second)| (one, &first.id).cmp(&(other, &second.id)));
    let saved = saved.map(|data| groups::decode(settings, group, data)).transpose()?;
    Ok(ChordHeader { parts: parts.into_iter().map(|(_, meta)| meta).collect(), saved })
}

/// Whether the body of a chord has yet to be sent.
pub(super) async fn is_open(connection: &Connection, group: &str) -> Result<bool, Error> {
    connection.value(group, IS_OPEN, &[(&storable(group), Type::TEXT)]).await
}

async fn read_page(connection: &Connection, group: &str, after: Option<&str>) -> Result<Page, Error> {
    let ask = |session: Arc<Session>| async move {
        let row = session.row(READ, &[(&storable(group), Type::TEXT), (&after, Type::TEXT)]).await?;
        Ok(Page {
            places: row.try_get(0)?,
            metas: row.try_get(1)?,
            saved: row.try_get(2)?,
            last: row.try_get(3)?,
        })
    };
    connection.run(group, ask).await
}
