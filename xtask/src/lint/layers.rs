//! The order of the worker's folders. The tables in its `lib.rs` state it, so that they cannot go out of date.

use std::path::Path;
use std::{fs, io};

use super::cycles::{Imports, Modules};

const SOURCE: &str = "crates/worker/src";

/// A line for each import that points up, and for each folder that the tables lack or invent.
pub fn check(root: &Path) -> io::Result<Vec<String>> {
    let source = root.join(SOURCE);
    let contents = fs::read_to_string(source.join("lib.rs"))?;
    let wrong = violations(&contents, &Modules::read(&source, "lib.rs")?.imports());
    Ok(wrong.iter().map(|line| format!("{SOURCE}: {line}")).collect())
}

fn violations(contents: &str, imports: &Imports) -> Vec<String> {
    let layers: Vec<_> =
        contents.lines().filter_map(|line| line.strip_prefix("//! | `")?.split('`').next()).collect();
    let depth = |file: &str| layers.iter().position(|layer| file.split(['/', '.']).next() == Some(layer));
    let mut wrong = Vec::new();
    for layer in layers.iter().filter(|layer| !imports.contains_key(&format!("{layer}.rs"))) {
        wrong.push(format!("lib.rs lists {layer}, which does not exist"));
    }
    for (file, others) in imports.iter().filter(|(file, _)| *file != "lib.rs") {
        let Some(own) = depth(file) else {
            wrong.push(format!("{file} has no place in the tables of lib.rs"));
            continue;
        };
        for other in others.iter().filter(|other| depth(other).is_some_and(|depth| depth < own)) {
            wrong.push(format!("{file} must not use {other}, which lib.rs lists above it"));
        }
    }
    wrong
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
        assert_eq!(with_order(&["b", "a"]), ["a/inner.rs must not use b.rs, which lib.rs lists above it"]);
    }

    #[test]
    fn the_tables_list_exactly_the_folders() {
        assert_eq!(with_order(&["a"]), ["b.rs has no place in the tables of lib.rs"]);
        assert_eq!(with_order(&["a", "b", "c"]), ["lib.rs lists c, which does not exist"]);
    }
}
