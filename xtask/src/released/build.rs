//! The source and the programs of the released versions, from git.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use celeriac_testkit::workspace_root;

use crate::cargo::{cargo, run};

/// The last commit that counts as released.
pub const LATEST: &str = "4c1c1fc7";
/// All commits that count as released, oldest first.
pub const COMMITS: [&str; 7] = ["65e53c0", "e0cd147", "961b953", "57bf8830", "2d779294", "42498b9b", LATEST];
/// Those whose data is in `tests/released/stored`.
pub const STORED: [&str; 2] = ["961b953", "57bf8830"];

/// A worker and a client, by its path in a folder of programs.
pub const HELLO: &str = "examples/hello";
/// A scheduler in Rust.
pub const PERIODIC: &str = "examples/periodic";
/// The command.
pub const CELERIAC: &str = "celeriac";

/// Whether a commit has what came with version 0.2.0: ledgers, kept failures, the monitor and chords in SQLite.
pub fn has_ledgers(commit: &str) -> bool {
    !COMMITS[..2].contains(&commit)
}

/// Whether a commit has what came with version 0.3.0: recovery, limits, exported settings and results in PostgreSQL.
pub fn has_recovery(commit: &str) -> bool {
    !COMMITS[..3].contains(&commit)
}

/// Unpacks a released version into `target/released/COMMIT`, anew.
///
/// # Errors
/// When git does not know the commit, as in a shallow clone.
pub fn checkout(commit: &str) -> Result<PathBuf> {
    ensure!(COMMITS.contains(&commit), "{commit} is not released; these are: {}", COMMITS.join(", "));
    let folder = workspace_root().join("target/released").join(commit);
    if folder.exists() {
        fs::remove_dir_all(&folder)?;
    }
    fs::create_dir_all(&folder)?;
    let archive = folder.join("source.tar");
    run(Command::new("git")
        .args(["archive", commit, "--output"])
        .arg(&archive)
        .current_dir(workspace_root()))?;
    run(Command::new("tar").arg("-xf").arg(&archive).current_dir(&folder))?;
    fs::remove_file(archive)?;

    // Cargo tells the builds of two workspaces apart only by the versions of their packages.
    mark_version(&folder.join("Cargo.toml"), "version = ", commit)?;
    // The command refuses a Python package of another version.
    mark_version(&folder.join("python/celeriac/__init__.py"), "__version__ = ", commit)?;
    Ok(folder)
}

/// Appends the commit to the version in each line of a file that starts with `assignment`.
fn mark_version(file: &Path, assignment: &str, commit: &str) -> Result<()> {
    let mark = |line: &str| match line.strip_prefix(assignment) {
        Some(version) => format!("{assignment}\"{}+{commit}\"\n", version.trim_matches('"')),
        None => format!("{line}\n"),
    };
    Ok(fs::write(file, fs::read_to_string(file)?.lines().map(mark).collect::<String>())?)
}

/// The folder with the programs of a released version. They are built once, since a commit does not change.
///
/// # Errors
/// When they do not compile.
pub fn programs(commit: &str) -> Result<PathBuf> {
    let folder = workspace_root().join("target/released/programs").join(commit);
    if folder.exists() {
        return Ok(folder);
    }
    let (source, target) = (checkout(commit)?, workspace_root().join("target/released/build"));
    let mut build = cargo(["build", "--package", "celeriac", "--example", "hello"]);
    let mut names = vec![HELLO];
    if has_ledgers(commit) {
        build.args(["--example", "periodic", "--package", "celeriac-cli", "--bin", "celeriac"]);
        names.extend([PERIODIC, CELERIAC]);
    }
    run(build.arg("--target-dir").arg(&target).current_dir(&source))?;
    keep(&target.join("debug"), &names, folder)
}

/// The folder with `celeriac` and `celeriac-chatter` of a released version, as pip would optimize them. The second has
/// today's source on the libraries of that version, so that both sides of a benchmark have the same tasks.
///
/// # Errors
/// When they do not compile.
pub fn optimized(commit: &str) -> Result<PathBuf> {
    const SOURCES: [&str; 2] = ["benches/chatter/src/main.rs", "benches/chatter/src/witness.rs"];
    let (root, mut hasher) = (workspace_root(), DefaultHasher::new());
    for file in SOURCES {
        fs::read(root.join(file))?.hash(&mut hasher);
    }
    let folder = root.join(format!("target/released/optimized/{commit}-{:x}", hasher.finish()));
    if folder.exists() {
        return Ok(folder);
    }
    let (source, target) = (checkout(commit)?, root.join("target/released/build"));
    for file in SOURCES {
        fs::copy(root.join(file), source.join(file))?;
    }
    let names = [CELERIAC, "celeriac-chatter"];
    let mut build = cargo(["build", "--profile=pip", "--package=celeriac-cli", "--package=celeriac-chatter"]);
    run(build
        .args(names.map(|name| format!("--bin={name}")))
        .arg("--target-dir")
        .arg(&target)
        .current_dir(&source))?;
    keep(&target.join("pip"), &names, folder)
}

/// Copies programs into a folder, which exists only once it has all.
fn keep(built: &Path, names: &[&str], folder: PathBuf) -> Result<PathBuf> {
    let incomplete = folder.with_extension("new");
    fs::create_dir_all(incomplete.join("examples"))?;
    for name in names {
        fs::copy(built.join(name), incomplete.join(name))?;
    }
    fs::rename(incomplete, &folder)?;
    Ok(folder)
}

/// The command of a released version since 0.2.0.
///
/// # Errors
/// When it does not compile.
pub fn command_of(commit: &str) -> Result<PathBuf> {
    ensure!(has_ledgers(commit), "{commit} is older than 0.2.0");
    Ok(programs(commit)?.join(CELERIAC))
}
