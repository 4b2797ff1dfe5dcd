//! The software and the queues of each worker, as it has last stated them. A comparison needs them for workers without runs.

use std::collections::{BTreeSet, HashMap, HashSet};

use rusqlite::{Connection, Result, Row, params, params_from_iter};

use super::filter::patterns;

#[derive(Debug, Clone, Default)]
pub(crate) struct Description {
    pub software: Option<String>,
    pub queues: Option<BTreeSet<String>>,
}

pub(crate) fn describe(db: &Connection, name: &str, description: &Description) -> Result<()> {
    let queues = description.queues.as_ref().and_then(|queues| serde_json::to_string(queues).ok());
    let mut insert = db.prepare_cached("INSERT OR REPLACE INTO description VALUES (?1, ?2, ?3)")?;
    insert.execute(params![name, description.software, queues]).map(drop)
}

/// By the names of the workers. The file of an earlier release has none.
pub(crate) fn descriptions(db: &Connection) -> Result<HashMap<String, Description>> {
    if !db.table_exists(None, "description")? {
        return Ok(HashMap::new());
    }
    let read = |row: &Row<'_>| {
        let queues = row.get::<_, Option<String>>(2)?.and_then(|json| serde_json::from_str(&json).ok());
        Ok((row.get(0)?, Description { software: row.get(1)?, queues }))
    };
    db.prepare_cached("SELECT worker, software, queues FROM description")?.query_map([], read)?.collect()
}

/// The worker names and the software texts that match a comma-separated list of patterns with `*`.
pub(crate) fn matching(db: &Connection, list: &str) -> Result<HashSet<String>> {
    let mut texts = "SELECT worker AS text FROM change".to_owned();
    if db.table_exists(None, "description")? {
        texts += " UNION SELECT software FROM description";
    }
    let patterns = patterns(list);
    let sql =
        format!("SELECT text FROM ({texts}) WHERE {}", vec!["text GLOB ?"; patterns.len()].join(" OR "));
    db.prepare(&sql)?.query_map(params_from_iter(patterns), |row| row.get(0))?.collect()
}

/// Forgets the workers that the history no longer mentions, in a join or leave (`change`) or in a task (`label`).
pub(super) fn prune(db: &Connection) -> Result<()> {
    let sql = "DELETE FROM description
        WHERE worker NOT IN (SELECT worker FROM change) AND worker NOT IN (SELECT text FROM label)";
    db.execute(sql, []).map(drop)
}
