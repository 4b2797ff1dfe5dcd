//! Revokes as rows, on a broker that [flags revoked tasks](crate::description::Quirks::flags_revoked).

use celeriac_protocol::Value;

/// The header that the broker adds when it delivers a revoked task to a worker.
pub const REVOKED_HEADER: &str = "celeriac_revoked";
/// The most bytes of a key, which an index has to hold.
const MAX_KEY: usize = 1000;

/// The key of a task's id, unless no row can hold it. `python/celeriac/postgres` writes the same keys.
pub fn id_key(id: &str) -> Option<String> {
    (id.len() <= MAX_KEY && !id.contains('\0')).then(|| id.to_owned())
}

/// The keys of a stamp, or of each one in a list. Only texts and integers have one.
pub fn stamp_keys(header: &str, stamps: &Value) -> Vec<String> {
    let key = |stamp: &Value| match stamp {
        Value::String(text) => id_key(&format!("{header}\n{text}")),
        Value::Int(number) => id_key(&format!("{header}\n\n{number}")),
        _ => None,
    };
    stamps.as_list().unwrap_or(std::slice::from_ref(stamps)).iter().filter_map(key).collect()
}
