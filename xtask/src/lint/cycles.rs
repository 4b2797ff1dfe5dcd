//! Files that import each other, directly or over others.
//!
//! A file imports another one when a `use` line or a path in its code leads to an item that is defined there.
//! Re-exports are followed to the definition. A module that only declares `mod child;` and re-exports items
//! of it does not import the child. Tests do not count.

mod modules;
mod source;

use std::collections::{BTreeSet, VecDeque};
use std::path::Path;
use std::process::Command;
use std::{fs, io};

pub use modules::{Imports, Modules};

/// A line for each group of files that import each other.
pub fn check(root: &Path) -> io::Result<Vec<String>> {
    let mut wrong = Vec::new();
    let mut crates = vec![root.join("testkit"), root.join("xtask")];
    for folder in ["benches", "crates", "tests"] {
        for entry in fs::read_dir(root.join(folder))? {
            crates.push(entry?.path());
        }
    }
    crates.sort();
    for source in crates.iter().map(|folder| folder.join("src")) {
        for start in ["lib.rs", "main.rs"] {
            if source.join(start).exists() {
                let cycles = describe_cycles(&Modules::read(&source, start)?.imports());
                wrong.extend(cycles.iter().map(|cycle| format!("{}: {cycle}", source.display())));
            }
        }
    }
    let cycles = describe_cycles(&python_imports(&root.join("python/celeriac"))?);
    wrong.extend(cycles.iter().map(|cycle| format!("python/celeriac: {cycle}")));
    Ok(wrong)
}

/// The files that each file of a Python package imports.
pub fn python_imports(package: &Path) -> io::Result<Imports> {
    let output =
        Command::new("python3").args(["-c", include_str!("cycles/python.py")]).arg(package).output()?;
    if !output.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&output.stderr)));
    }
    let mut imports = Imports::new();
    for (file, other) in
        String::from_utf8_lossy(&output.stdout).lines().filter_map(|line| line.split_once(' '))
    {
        imports.entry(file.to_owned()).or_default().extend((file != other).then(|| other.to_owned()));
    }
    Ok(imports)
}

/// A line for each group of files that import each other: their number, and a shortest cycle among them.
fn describe_cycles(imports: &Imports) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let mut cycles = Vec::new();
    for file in imports.keys() {
        if seen.contains(file) {
            continue;
        }
        let Some(cycle) = shortest_cycle(imports, file) else { continue };
        let reachable = reachable(imports, file);
        let group: Vec<_> =
            reachable.iter().filter(|other| self::reachable(imports, other).contains(file)).collect();
        seen.extend(group.iter().map(|file| file.to_string()));
        cycles.push(format!("{} files import each other, for example {}", group.len(), cycle.join(" → ")));
    }
    cycles
}

fn reachable(imports: &Imports, from: &str) -> BTreeSet<String> {
    let (mut seen, mut todo) = (BTreeSet::new(), vec![from]);
    while let Some(file) = todo.pop() {
        for next in imports.get(file).into_iter().flatten() {
            if seen.insert(next.clone()) {
                todo.push(next);
            }
        }
    }
    seen
}

/// The shortest way from a file back to itself.
fn shortest_cycle(imports: &Imports, start: &str) -> Option<Vec<String>> {
    let mut ways = VecDeque::from([vec![start.to_owned()]]);
    let mut seen = BTreeSet::new();
    while let Some(way) = ways.pop_front() {
        for next in imports.get(way.last()?).into_iter().flatten() {
            let further = way.iter().cloned().chain([next.clone()]).collect();
            if next == start {
                return Some(further);
            }
            if seen.insert(next) {
                ways.push_back(further);
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cycles(files: &[(&str, &str)]) -> Vec<String> {
        describe_cycles(&Modules::of_files(files).imports())
    }

    #[test]
    fn an_import_within_a_python_function_counts() {
        let package = celeriac_testkit::TempDir::new();
        package.write("a.py", "from .b import f");
        package.write("b.py", "def f():\n    from . import a");
        let cycles = describe_cycles(&python_imports(package.path()).unwrap());
        assert_eq!(cycles, ["2 files import each other, for example a.py → b.py → a.py"]);
    }

    #[test]
    fn files_that_import_each_other_are_named() {
        let files = [
            ("lib.rs", "mod a; mod b; mod c; mod d;"),
            ("a.rs", "use crate::b::B; pub struct A(B);"),
            ("b.rs", "pub struct B; fn b() { super::c::c() }"),
            ("c.rs", "use crate::{a::A, d}; pub fn c() { d::d(A) }"),
            ("d.rs", "pub fn d() {}"),
        ];
        assert_eq!(cycles(&files), ["3 files import each other, for example a.rs → b.rs → c.rs → a.rs"]);
    }

    #[test]
    fn re_exports_lead_to_the_definition_and_are_no_imports_themselves() {
        let files = [
            ("lib.rs", "pub mod a;"),
            ("a.rs", "mod b; mod c; pub use self::b::B; pub(crate) use c::C;"),
            ("a/b.rs", "use super::C; pub struct B(C);"),
            (
                "a/c.rs",
                "/// Like [`super::B`].\npub struct C(&'static str); const TEXT: &str = \"super::b::B\";",
            ),
        ];
        assert_eq!(cycles(&files), Vec::<String>::new());
    }

    #[test]
    fn a_parent_that_uses_its_child_must_not_be_used_by_it() {
        for code in ["pub use self::b::B; fn a(_: B) {}", "fn a() { b::b() }", "use b::B;"] {
            let parent = format!("mod b; pub struct A; {code}");
            let files =
                [("lib.rs", "mod a;"), ("a.rs", &*parent), ("a/b.rs", "use super::A; pub struct B(A);")];
            assert_eq!(
                cycles(&files),
                ["2 files import each other, for example a.rs → a/b.rs → a.rs"],
                "{code}"
            );
        }
    }

    #[test]
    fn a_path_through_an_imported_module_counts() {
        let files = [
            ("lib.rs", "mod a; mod b;"),
            ("a.rs", "use crate::b; pub struct A; fn a() { b::b(A) }"),
            ("b.rs", "pub fn b(_: crate::a::A) {}"),
        ];
        assert_eq!(cycles(&files), ["2 files import each other, for example a.rs → b.rs → a.rs"]);
    }

    #[test]
    fn tests_do_not_count() {
        let files = [
            ("lib.rs", "mod a; mod b;"),
            ("a.rs", "use crate::b::B; pub struct A(B);"),
            ("b.rs", "pub struct B; #[cfg(test)] mod tests { use crate::a::A; fn a(_: A) {} }"),
        ];
        assert_eq!(cycles(&files), Vec::<String>::new());
    }
}
