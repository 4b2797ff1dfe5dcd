//! Finds the Python interpreter for the app.

use std::env;
use std::ffi::OsString;
use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf, absolute};
use std::process::{Command, Stdio};

use super::error::StartError;

const PROBE: &str = include_str!("../../package/start/has_celery.py");
/// The exit code of [`PROBE`] without Celery.
const NO_CELERY: i32 = 42;
/// Linux reads no more than this of the first line of a script.
const LONGEST_LINE: u64 = 256;

/// Finds the interpreter: the one that was `given`, as a path or as a name in `PATH`. Otherwise it is the first of these
/// that has Celery, or the first of them if none has:
///
/// 1. that of the virtual environment in which this program is installed;
/// 2. that of the active virtual environment;
/// 3. `python3` or `python` in `PATH`;
/// 4. that of the command `celery` beside this program.
///
/// # Errors
/// [`StartError::NoPython`], which says what is missing.
pub fn find_python(given: Option<&Path>) -> Result<PathBuf, StartError> {
    // Both paths of this program count: `current_exe` has its links resolved, which may lead out of the virtual
    // environment into the cache of an installer, while `argv[0]` has not.
    let names: Vec<_> =
        env::current_exe().into_iter().chain(env::args_os().next().map(PathBuf::from)).collect();
    find_by(given, &names, |name| env::var_os(name).filter(|value| !value.is_empty()), lacks_celery)
}

/// [`find_python`] with its environment as arguments. `names` are the paths of this program.
fn find_by(
    given: Option<&Path>,
    names: &[PathBuf],
    variable: impl Fn(&str) -> Option<OsString>,
    lacks_celery: impl Fn(&Path) -> bool,
) -> Result<PathBuf, StartError> {
    let path = variable("PATH").unwrap_or_default();
    let locate = |name: &Path| match name.components().count() {
        1 => env::split_paths(&path).map(|dir| dir.join(name)).find(|file| is_program(file)),
        _ => Some(name.to_owned()).filter(|file| is_program(file)),
    };
    if let Some(given) = given {
        return locate(given).ok_or_else(|| {
            StartError::NoPython(format!("{} is not an executable file; check --python", given.display()))
        });
    }
    let programs: Vec<_> = names.iter().filter_map(|name| absolute(locate(name)?).ok()).collect();
    let beside = programs.iter().map(|program| program.with_file_name("python"));
    let mut found: Vec<_> =
        beside.filter(|python| is_program(python) && is_in_virtual_environment(python)).collect();
    match variable("VIRTUAL_ENV").map(|environment| Path::new(&environment).join("bin/python")) {
        Some(active) if is_program(&active) => found.push(active),
        Some(active) if found.is_empty() => {
            return Err(StartError::NoPython(format!(
                "VIRTUAL_ENV is set, but {} is not an executable file; unset it or use --python",
                active.display()
            )));
        }
        _ => {}
    }
    found.extend(["python3", "python"].into_iter().find_map(|name| locate(Path::new(name))));
    found.extend(programs.iter().find_map(|program| interpreter_of(&program.with_file_name("celery"))));
    found.dedup();
    // A single candidate is taken without the costly check.
    let with_celery = found.iter().find(|python| found.len() == 1 || !lacks_celery(python));
    with_celery.or(found.first()).cloned().ok_or_else(|| {
        StartError::NoPython(
            "neither python3 nor python is in PATH; activate the app's virtual environment or use --python"
                .to_owned(),
        )
    })
}

fn is_in_virtual_environment(program: &Path) -> bool {
    program.parent().is_some_and(|folder| folder.with_file_name("pyvenv.cfg").is_file())
}

/// The interpreter is only asked if its virtual environment does not show the answer.
fn lacks_celery(python: &Path) -> bool {
    if is_in_virtual_environment(python) && python.with_file_name("celery").is_file() {
        return false;
    }
    let mut probe = Command::new(python);
    probe.args(["-c", PROBE]).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    probe.status().is_ok_and(|status| status.code() == Some(NO_CELERY))
}

/// The Python that the first line of a script names. pip writes `/bin/sh` there if the path is long or has spaces.
fn interpreter_of(script: &Path) -> Option<PathBuf> {
    let mut line = String::new();
    let file = is_program(script).then(|| File::open(script))?.ok()?;
    BufReader::new(file.take(LONGEST_LINE)).read_line(&mut line).ok()?;
    let named = Path::new(line.strip_prefix("#!")?.split_whitespace().next()?);
    let python = match named.file_name()?.to_str()? {
        "sh" => script.with_file_name("python"),
        name if name.starts_with("python") => named.to_owned(),
        _ => return None,
    };
    is_program(&python).then_some(python)
}

fn is_program(file: &Path) -> bool {
    file.is_file() && rustix::fs::access(file, rustix::fs::Access::EXEC_OK).is_ok()
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use celeriac_testkit::TempDir;

    use super::*;

    fn find(
        given: Option<&Path>,
        names: &[PathBuf],
        variable: impl Fn(&str) -> Option<OsString>,
    ) -> Result<PathBuf, StartError> {
        find_by(given, names, variable, |_| false)
    }

    fn program(dir: &TempDir, name: &str) -> PathBuf {
        fs::create_dir_all(dir.path().join("bin")).unwrap();
        let file = dir.write(name, "");
        fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).unwrap();
        file
    }

    #[test]
    fn an_option_takes_precedence_over_the_environment_and_that_over_the_path() {
        let (dir, environment) = (TempDir::new(), TempDir::new());
        let own = program(&environment, "bin/python");
        let plain = program(&dir, "python");
        dir.write("python3", "no program");
        let home = environment.path().as_os_str().to_owned();
        let path = dir.path().as_os_str().to_owned();
        let in_path = |name: &str| (name == "PATH").then(|| path.clone());
        let both = |name: &str| if name == "VIRTUAL_ENV" { Some(home.clone()) } else { in_path(name) };
        assert_eq!(find(Some(&plain), &[], both).unwrap(), plain);
        assert_eq!(find(Some(Path::new("python")), &[], both).unwrap(), plain);
        assert_eq!(find(None, &[], both).unwrap(), own);
        assert_eq!(find(None, &[], in_path).unwrap(), plain, "python3 is not executable");
    }

    #[test]
    fn a_program_in_a_virtual_environment_uses_its_interpreter() {
        let (own, other) = (TempDir::new(), TempDir::new());
        let python = program(&own, "bin/python");
        let installed = [program(&own, "bin/celeriac")];
        let active = program(&other, "bin/python");
        let home = other.path().as_os_str().to_owned();
        let variables = |name: &str| (name == "VIRTUAL_ENV").then(|| home.clone());
        assert_eq!(
            find(None, &installed, variables).unwrap(),
            active,
            "the program is not in an environment"
        );
        own.write("pyvenv.cfg", "");
        assert_eq!(find(None, &installed, variables).unwrap(), python);
        let linked = [program(&other, "in-a-cache"), installed[0].clone()];
        assert_eq!(find(None, &linked, variables).unwrap(), python);
    }

    #[test]
    fn an_interpreter_without_celery_gives_way_to_the_next() {
        let [own, active, system, elsewhere] = [(); 4].map(|()| TempDir::new());
        let pythons = [&own, &active, &system, &elsewhere].map(|dir| program(dir, "bin/python"));
        let (installed, celery) = ([program(&own, "bin/celeriac")], program(&own, "bin/celery"));
        fs::write(&celery, format!("#!{} -s\n", pythons[3].display())).unwrap();
        own.write("pyvenv.cfg", "");
        let variables = |name: &str| match name {
            "PATH" => Some(system.path().join("bin").into_os_string()),
            _ => Some(active.path().as_os_str().to_owned()),
        };
        for without in 0..=4 {
            let found = find_by(None, &installed, variables, |python| {
                pythons[..without].iter().any(|one| one == python)
            });
            assert_eq!(found.unwrap(), pythons[without % 4]);
        }
        for (line, named) in [("#!/bin/sh", Some(&pythons[0])), ("#!/usr/bin/env python3", None), ("", None)]
        {
            fs::write(&celery, line).unwrap();
            assert_eq!(interpreter_of(&celery).as_ref(), named, "{line}");
        }
    }

    #[test]
    fn the_error_names_what_is_missing() {
        let nothing = |name: &str| (name == "VIRTUAL_ENV").then(|| OsString::from("/nowhere"));
        for (error, part) in [
            (find(Some(Path::new("/no/python")), &[], |_| None), "/no/python"),
            (find(None, &[], nothing), "/nowhere/bin/python"),
            (find(None, &[], |_| None), "PATH"),
        ] {
            let text = error.unwrap_err().to_string();
            assert!(text.contains(part), "{text}");
        }
    }
}
