//! `export-config --check`.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use celeriac::App;
use celeriac::exported::Exported;
use serde_json::Value;

/// The beginnings of those lines of `not_exported` that make the file useless to a Rust program.
const FATAL: [&str; 5] = [
    "broker_url:",
    "result_backend: a Rust program has no",
    "result_backend: it cannot be loaded",
    "result_serializer:",
    "security_key:",
];

pub(super) fn run(path: &Path, current: &Exported) -> Result<()> {
    let name = path.display();
    let read =
        || anyhow::Ok(serde_json::from_str(std::fs::read_to_string(path)?.trim_start_matches('\u{feff}'))?);
    let stored = read().with_context(|| format!("cannot read {name}"))?;
    let changed = differences(&stored, &serde_json::to_value(current)?, "its content").join(", ");
    ensure!(changed.is_empty(), "{name} is stale, so export it again. It differs in: {changed}");
    drop(App::builder("check").config_file(path)?);
    let is_fatal = |note: &&str| FATAL.iter().any(|start| note.starts_with(start));
    let fatal: Vec<_> = current.not_exported.iter().map(String::as_str).filter(is_fatal).collect();
    ensure!(fatal.is_empty(), "a Rust program cannot work with {name}:\n{}", fatal.join("\n"));
    eprintln!("{name} is up to date");
    Ok(())
}

/// The innermost keys whose values differ.
fn differences(stored: &Value, current: &Value, name: &str) -> Vec<String> {
    let Some((old, new)) = stored.as_object().zip(current.as_object()) else {
        return Vec::from_iter((stored != current).then(|| name.to_owned()));
    };
    let keys: BTreeSet<_> = old.keys().chain(new.keys()).collect();
    keys.into_iter().flat_map(|key| differences(&stored[key], &current[key], key)).collect()
}
