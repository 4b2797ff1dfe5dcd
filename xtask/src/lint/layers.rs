//! The order of the worker's folders, and of the Python package's. Tables state it, so that they cannot go out of date.

use std::path::Path;
use std::{fs, io};

use super::cycles::{Imports, Modules, python_imports};

const WORKER: &str = "crates/worker/src";
const PACKAGE: &str = "python/celeriac";
/// They export the public names of all layers.
const ROOTS: [&str; 2] = ["lib.rs", "__init__.py"];

/// A line for each import that points up, and for each folder that the tables lack or invent.
pub fn check(root: &Path) -> io::Result<Vec<String>> {
    let parts = [
        (WORKER, "crates/worker/src/lib.rs", Modules::read(&root.join(WORKER), "lib.rs")?.imports()),
        (PACKAGE, "docs/internals/python-host.md", python_imports(&root.join(PACKAGE))?),
    ];
    let mut wrong = Vec::new();
    for (source, tables, imports) in parts {
        let found = violations(&fs::read_to_string(root.join(tables))?, &imports);
        wrong.extend(found.iter().map(|line| format!("{source}: {line} ({tables})")));
    }
    Ok(wrong)
}

fn violations(tables: &str, imports: &Imports) -> Vec<String> {
    let first_cells = tables
        .lines()
        .filter_map(|line| line.trim_start_matches("//! ").strip_prefix("| `")?.split('|').next());
    let layers: Vec<_> = first_cells.flat_map(|cell| cell.split('`').step_by(2)).map(top).collect();
    let depth = |file: &str| layers.iter().position(|layer| top(file) == *layer);
    let mut wrong = Vec::new();
    for layer in layers.iter().filter(|layer| !imports.keys().any(|file| top(file) == **layer)) {
        wrong.push(format!("{layer} is listed, and does not exist"));
    }
    for (file, others) in imports.iter().filter(|(file, _)| !ROOTS.contains(&file.as_str())) {
        let Some(own) = depth(file) else {
            wrong.push(format!("{file} has no place in the tables"));
            continue;
        };
        for other in others.iter().filter(|other| depth(other).is_some_and(|depth| depth < own)) {
            wrong.push(format!("{file} must not use {other}, which is listed above it"));
        }
    }
    wrong
}

/// The folder or the module at the start of a path.
fn top(path: &str) -> &str {
    path.split(['/', '.']).next().unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_order(layers: &[&str]) -> Vec<String> {
        let files = [
            ("lib.rs", "mod a; mod b; pub use b::B;"),
            ("a.rs", "mod inner;"),
            ("a/inner.rs", "pub struct A(crate::B);"),
            ("b.rs", "pub struct B;"),
        ];
        let rows: Vec<_> = layers.iter().map(|layer| format!("//! | `{layer}` | its job |")).collect();
        violations(&rows.join("\n"), &Modules::of_files(&files).imports())
    }

    #[test]
    fn a_folder_uses_only_those_below_it() {
        assert_eq!(with_order(&["a", "b"]), Vec::<String>::new());
        assert_eq!(with_order(&["b", "a"]), ["a/inner.rs must not use b.rs, which is listed above it"]);
    }

    #[test]
    fn a_row_may_list_several_in_their_order() {
        assert_eq!(with_order(&["a/`, `b.rs"]), Vec::<String>::new());
        assert_eq!(with_order(&["b.rs`, `a/"]).len(), 1);
    }

    #[test]
    fn the_tables_list_exactly_the_folders() {
        assert_eq!(with_order(&["a"]), ["b.rs has no place in the tables"]);
        assert_eq!(with_order(&["a", "b", "c"]), ["c is listed, and does not exist"]);
    }
}
