//! Every test belongs to a tier.
//!
//! The names of its test program and of its modules give a test its tier. So it has one if such a program contains its file.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use proc_macro2::{TokenStream, TokenTree};

use super::graph::Target;
use crate::test::LATER;

/// It runs the suites that it names, as a team runs its own.
const PYTEST_RUNNER: &str = "tests/operations/tests/own_tests.rs";

/// Folders of Python tests that need servers or a worker, and the file that runs those that it names.
const RUNNERS: [(&str, &str); 3] = [
    ("apps/suite", PYTEST_RUNNER),
    ("apps/caller", "tests/operations/tests/async_caller.rs"),
    ("postgres/shop", "python/tests/postgres/test_projects.py"),
];

/// The folders whose `test_*.py` are run. `kombu_on_postgres.rs` runs the third, and `test_queries.py` the last one.
const PYTHON: [&str; 4] =
    ["python/tests", "python/tests/long", "python/tests/postgres", "python/tests/queries"];

/// A line for each test program, module and file whose tests have no tier, or not the one that its place suggests.
pub fn check<'a>(root: &Path, targets: impl IntoIterator<Item = &'a Target>) -> Result<Vec<String>> {
    let mut tree = ModuleTree::default();
    for Target { name, kind, root } in targets {
        let has_tier = match kind.as_str() {
            "test" => name == "quick" || LATER.contains(&name.as_str()),
            kind => ["lib", "proc-macro", "bin"].contains(&kind),
        };
        if !has_tier {
            let later = LATER.join(", ");
            tree.wrong
                .push(format!("{}: a test program is named quick, {later}; not {name}", root.display()));
        }
        tree.add_file(root, &root.with_file_name(""))?;
    }
    let root = root.canonicalize()?;
    for file in files(&root)? {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        let is_left_out = match name.rsplit('.').next() {
            Some("rs") => !tree.files.contains(&file) && has_tests(&fs::read_to_string(&file)?),
            Some("py") => {
                let is_run = name.starts_with("test_")
                    && PYTHON.iter().any(|folder| root.join(folder).join(&*name) == file);
                let is_input = |(folder, runner): &(&str, &str)| {
                    let runner = fs::read_to_string(root.join(runner)).unwrap_or_default();
                    file.ends_with(format!("{folder}/{name}")) && runner.contains(&*name)
                };
                !is_run
                    && !RUNNERS.iter().any(is_input)
                    && String::from_utf8_lossy(&fs::read(&file)?).contains("def test_")
            }
            _ => false,
        };
        if is_left_out {
            tree.wrong.push(format!("{}: no tier runs its tests", file.display()));
        }
    }
    Ok(tree.wrong)
}

/// The files that the compiler reads for the test programs.
#[derive(Default)]
struct ModuleTree {
    files: BTreeSet<PathBuf>,
    wrong: Vec<String>,
}

impl ModuleTree {
    /// The files of its modules are in `folder`.
    fn add_file(&mut self, file: &Path, folder: &Path) -> Result<()> {
        let source = fs::read_to_string(file).with_context(|| file.display().to_string())?;
        if !self.files.insert(file.canonicalize()?) {
            return Ok(());
        }
        self.add_modules(
            source.parse().map_err(|error| anyhow!("{}: {error}", file.display()))?,
            file,
            folder,
        )
    }

    fn add_modules(&mut self, items: TokenStream, file: &Path, folder: &Path) -> Result<()> {
        let (tokens, mut path) = (Vec::from_iter(items), None);
        for window in tokens.windows(3) {
            match window {
                [TokenTree::Punct(sign), TokenTree::Group(attribute), _] if sign.as_char() == '#' => {
                    if let Some(quoted) = attribute.stream().to_string().strip_prefix("path = ") {
                        path = Some(file.with_file_name(quoted.trim_matches('"')));
                    }
                }
                [TokenTree::Ident(word), TokenTree::Ident(name), body] if word == "mod" => {
                    let name = name.to_string();
                    self.check_name(&name, file);
                    let own = folder.join(name);
                    match (body, path.take()) {
                        (TokenTree::Group(body), _) => self.add_modules(body.stream(), file, &own)?,
                        (_, Some(path)) => self.add_file(&path, &path.with_file_name(""))?,
                        (_, None) => self.add_file(&own.with_extension("rs"), &own)?,
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// `cargo test` selects by a part of the name, so it takes `too_long::` for `long::`.
    fn check_name(&mut self, module: &str, file: &Path) {
        if let Some(tier) = LATER.iter().find(|tier| module.ends_with(**tier) && module != **tier) {
            self.wrong.push(format!("{}: the module {module} would count as {tier}", file.display()));
        } else if module == "quick" && file.iter().any(|folder| folder == "tests") {
            self.wrong.push(format!("{}: only a test program can be quick, a module cannot", file.display()));
        }
    }
}

fn has_tests(source: &str) -> bool {
    let mut lines = source.lines().map(str::trim_start).filter(|line| !line.starts_with("//"));
    lines.any(|line| {
        line.starts_with("#[test") || line.starts_with("#[tokio::test") || line.contains("_suite!")
    })
}

/// The files below a folder, without builds, virtual environments and hidden ones.
fn files(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let (name, path, kind) = (entry.file_name(), entry.path(), entry.file_type()?);
        if name == "target" || name.to_string_lossy().starts_with('.') || path.join("pyvenv.cfg").exists() {
            continue;
        }
        if kind.is_dir() {
            found.extend(files(&path)?);
        } else if kind.is_file() {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}

#[cfg(test)]
mod tests {
    use celeriac_testkit::TempDir;

    use super::*;

    const TEST: &str = "#[test] fn works() {}";

    /// The findings for a test program with this name, whose root is the first file.
    fn findings(name: &str, files: &[(&str, &str)]) -> Vec<String> {
        let dir = TempDir::new();
        let root = dir.path().canonicalize().unwrap();
        for (file, source) in files {
            fs::create_dir_all(root.join(file).parent().unwrap()).unwrap();
            dir.write(file, source);
        }
        let target = Target { name: name.to_owned(), kind: "test".to_owned(), root: root.join(files[0].0) };
        let wrong = check(&root, [&target]).unwrap();
        wrong.iter().map(|line| line.replace(&format!("{}/", root.display()), "")).collect()
    }

    #[test]
    fn tests_that_nothing_runs_are_named() {
        let files = [
            (
                "tests/main.rs",
                "#[path = \"../example.rs\"] mod example; mod long { mod load; } // mod forgotten;",
            ),
            ("example.rs", TEST),
            ("tests/long/load.rs", TEST),
            ("tests/forgotten.rs", TEST),
            ("tests/input.rs", "fn main() {}"),
            ("python/tests/test_near.py", "def test_it(): pass"),
            ("python/tests/deep/test_far.py", "def test_it(): pass"),
        ];
        let left_out = ["python/tests/deep/test_far.py", "tests/forgotten.rs"];
        assert_eq!(findings("ci", &files), left_out.map(|file| format!("{file}: no tier runs its tests")));
    }

    #[test]
    fn misleading_names_are_refused() {
        assert_eq!(
            findings("main", &[("tests/main.rs", "mod too_long {} mod quick {} mod ci {}")]),
            [
                "tests/main.rs: a test program is named quick, ci, long, clouds; not main",
                "tests/main.rs: the module too_long would count as long",
                "tests/main.rs: only a test program can be quick, a module cannot",
            ]
        );
    }
}
