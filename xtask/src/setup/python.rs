//! Virtual environments inside the checkout.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use anyhow::{Context, Result, ensure};
use celeriac_testkit::workspace_root;

use super::conda;
use super::packages::on_path;
use crate::cargo::{output, run, succeeds};

/// Tells an interpreter of Python 3.9 or newer that can make a venv.
const USABLE: &str = "import sys, venv; sys.exit(sys.version_info < (3, 9))";

/// Debian's and Ubuntu's Python lack `ensurepip` until root installs it. Any user may download their wheel of pip.
const ADD_PIP: &str = r#"set -e
apt-get -qq download python3-pip-whl
dpkg-deb --extract python3-pip-whl*.deb debian
wheel=$(echo debian/usr/share/python-wheels/pip-*.whl)
bin/python "$wheel/pip" install --quiet --no-index "$wheel"
"#;

/// What the demo and the quick tests install of `testkit/requirements.txt`. All of it would take minutes.
const CELERY: [&str; 2] = ["celery[", "backports.zstd"];

/// An interpreter with Celery and its extras.
///
/// # Errors
/// When there is no Python, or its packages do not install.
pub fn celery() -> Result<PathBuf> {
    if is_chosen() {
        return for_tests();
    }
    let pinned = pinned()?;
    let (wanted, others): (Vec<_>, Vec<_>) =
        pinned.lines().partition(|line| CELERY.iter().any(|start| line.starts_with(start)));
    // pip refuses a constraint that has extras.
    let constraints: Vec<_> = others.into_iter().filter(|line| !line.contains('[')).collect();
    venv("target/venv-celery", &wanted.join("\n"), &constraints.join("\n"))
}

/// An interpreter with all that any test needs.
///
/// # Errors
/// As [`celery`].
pub fn for_tests() -> Result<PathBuf> {
    match (env::var_os("CELERIAC_TEST_PYTHON"), env::var("CELERIAC_TEST_CELERY")) {
        (Some(given), _) => Ok(given.into()),
        (None, Ok(version)) => with_version(&version),
        (None, Err(_)) => venv(".venv", &pinned()?, ""),
    }
}

fn is_chosen() -> bool {
    ["CELERIAC_TEST_PYTHON", "CELERIAC_TEST_CELERY"].iter().any(|name| env::var_os(name).is_some())
}

fn with_version(version: &str) -> Result<PathBuf> {
    venv(&format!("target/venv-{version}"), &with_celery(&pinned()?, version), "")
}

/// The interpreter of a venv of its own, `target/venv-NAME`, with these requirements: a file of the workspace.
///
/// # Errors
/// As [`celery`].
pub fn tools(name: &str, requirements: &str) -> Result<PathBuf> {
    venv(&format!("target/venv-{name}"), &fs::read_to_string(workspace_root().join(requirements))?, "")
}

/// The interpreter of a venv with `testkit/requirements-NAME.txt`, on this version of Python.
///
/// # Errors
/// When that Python is neither in `PATH` nor to be had from conda-forge, or its packages do not install.
pub fn pinned_set(name: &str, version: &str) -> Result<PathBuf> {
    let (program, folder) =
        (format!("python{version}"), workspace_root().join(format!("target/python-{version}")));
    let python = on_path(&program).filter(|python| has_ensurepip(python));
    let python = python.unwrap_or_else(|| folder.join("bin").join(&program));
    ensure!(
        python.exists() || conda::installs(&format!("python={version}"), &folder),
        "the {name} set needs {program} in PATH, or micromamba, mamba or conda"
    );
    let requirements = fs::read_to_string(workspace_root().join(format!("testkit/requirements-{name}.txt")))?;
    venv_of(&python, &format!("target/venv-{name}"), &requirements, "")
}

fn pinned() -> Result<String> {
    Ok(fs::read_to_string(workspace_root().join("testkit/requirements.txt"))?)
}

fn venv(folder: &str, requirements: &str, constraints: &str) -> Result<PathBuf> {
    venv_of(&interpreter()?, folder, requirements, constraints)
}

/// The interpreter of a venv, which is made anew when its packages or its Python have changed.
fn venv_of(python: &Path, folder: &str, requirements: &str, constraints: &str) -> Result<PathBuf> {
    let dir = workspace_root().join(folder);
    // The demo and the tests share a venv, and may start at once.
    let locks = workspace_root().join("target/locks");
    fs::create_dir_all(&locks)?;
    let lock = fs::File::create(locks.join(dir.file_name().unwrap_or_default()))?;
    lock.lock()?;
    let own = dir.join("bin/python");
    let version = output(Command::new(python).args(["-c", "import sys; print(sys.version)"]))?;
    let stamp = dir.join("stamp");
    let wanted = format!("{version}{requirements}{constraints}");
    if fs::read_to_string(&stamp).is_ok_and(|made| made == wanted) && own.exists() {
        return Ok(own);
    }
    create(python, &dir)?;
    let mut pip = Command::new(&own);
    pip.args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-input"]);
    for (option, name, list) in
        [("-r", "requirements.txt", requirements), ("-c", "constraints.txt", constraints)]
    {
        fs::write(dir.join(name), list)?;
        pip.arg(option).arg(dir.join(name));
    }
    eprintln!("installing Python packages into {folder}");
    // The error repeats pip's reason, which a build beside it would scroll away.
    let ended = pip.output().context("pip")?;
    ensure!(ended.status.success(), "pip has failed:\n{}", String::from_utf8_lossy(&ended.stderr).trim_end());
    fs::write(stamp, wanted)?;
    Ok(own)
}

/// Makes an empty venv with pip.
fn create(python: &Path, dir: &Path) -> Result<()> {
    let mut venv = Command::new(python);
    venv.args(["-m", "venv", "--clear"]).arg(dir);
    if has_ensurepip(python) {
        return run(&mut venv);
    }
    run(venv.arg("--without-pip"))?;
    let has_pip = succeeds(Command::new("sh").args(["-c", ADD_PIP]).current_dir(dir));
    ensure!(has_pip, "{} lacks ensurepip; on Debian and Ubuntu, install python3-venv", python.display());
    Ok(())
}

/// Whether the venvs of an interpreter get pip by themselves.
pub fn has_ensurepip(python: &Path) -> bool {
    succeeds(Command::new(python).args(["-c", "import ensurepip"]))
}

/// The requirements with another Celery, and everything else as new as that allows: of the kombu and billiard that an
/// older one brings with it, those of its time.
fn with_celery(requirements: &str, version: &str) -> String {
    let is_newest =
        |line: &str| ["celery[", "kombu"].iter().any(|name| line.starts_with(name)) && line.contains(">=");
    let pinned = requirements.lines().filter(|line| !line.contains(';') || is_newest(line));
    let pinned: Vec<_> = pinned.filter_map(|line| line.split_once("==")).collect();
    let own = pinned.iter().find(|(name, _)| name.starts_with("celery")).map(|(_, version)| minor(version));
    let is_older = own.is_some_and(|own| minor(version) < own);
    let mut list: String = pinned
        .iter()
        .map(|(name, _)| match *name {
            name if name.starts_with("celery") => format!("{name}=={version}\n"),
            "kombu" if is_older => format!("kombu~={}.{}.0\n", minor(version).0, minor(version).1),
            name => format!("{name}\n"),
        })
        .collect();
    if is_older {
        // An extra of Celery's since 5.5.
        list += "billiard~=4.2.0\npydantic\n";
    } else {
        // Celery's extra is a library that its kombu does not look for.
        list += "backports.zstd; python_version < '3.14'\n";
    }
    list
}

/// The first two numbers of a version: kombu has had the same ones as the Celery of its time since 5.0.
fn minor(version: &str) -> (u32, u32) {
    let mut numbers = version.split('.').map(|number| number.parse().unwrap_or_default());
    (numbers.next().unwrap_or_default(), numbers.next().unwrap_or_default())
}

/// The Python that makes the venvs.
///
/// # Errors
/// When there is none.
pub fn interpreter() -> Result<PathBuf> {
    let newer = (9..20).rev().map(|minor| format!("python3.{minor}"));
    let names = ["python3".to_owned()].into_iter().chain(newer).chain(["/usr/bin/python3".to_owned()]);
    names
        .filter_map(|name| on_path(&name))
        .find(|python| succeeds(Command::new(python).args(["-c", USABLE])))
        .context("there is no Python 3.9 or newer")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_celery_has_the_kombu_of_its_time() {
        let pinned = "# Ours.\ncelery[redis]==5.7.0; python_version >= '3.10'\ncelery[redis]==5.6.2; python_version < '3.10'\n\
                      kombu==5.7.0; python_version >= '3.10'\nflask==3.1.3\nvine==5.1.0; python_version >= '3.11'\n";
        let list =
            |version: &str| with_celery(pinned, version).lines().map(str::to_owned).collect::<Vec<_>>();
        assert_eq!(
            list("5.7.0"),
            ["celery[redis]==5.7.0", "kombu", "flask", "backports.zstd; python_version < '3.14'"]
        );
        assert_eq!(
            list("5.3.6"),
            ["celery[redis]==5.3.6", "kombu~=5.3.0", "flask", "billiard~=4.2.0", "pydantic"]
        );
    }
}
