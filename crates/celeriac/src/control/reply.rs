use std::collections::BTreeSet;

use celeriac_protocol::{Map, Value};

/// The reply of one worker.
#[derive(Debug, Clone, PartialEq)]
pub struct Reply {
    /// The worker's name.
    pub node: String,
    /// What it answered. Most commands that change something answer `{"ok": text}` or `{"error": text}`.
    pub value: Value,
}

/// The last reply of each worker. If workers share a name, which is a mistake, `warn` gets a warning about
/// it.
pub(crate) fn by_node(replies: Vec<Reply>, warn: impl FnOnce(String)) -> Map {
    let mut nodes = Map::new();
    let mut duplicates = BTreeSet::new();
    for Reply { node, value } in replies {
        if nodes.insert(node.clone(), value).is_some() {
            duplicates.insert(node);
        }
    }
    if !duplicates.is_empty() {
        let names = if duplicates.len() > 1 { "nodes" } else { "node" };
        let duplicates = Vec::from_iter(duplicates).join(", ");
        warn(format!(
            "Received multiple replies from {names} {duplicates}: give each worker a unique name with -n"
        ));
    }
    nodes
}
