//! Warns if the command of `celeriac run` starts a Python that cannot find celeriac's package, which `run` has put into
//! `PYTHONPATH`. A worker in that interpreter would silently be Celery's own.
//!
//! No code of celeriac runs in such an interpreter, so a separate process looks at the command's processes in `/proc`.
//! It ends with the first messenger, with the first warning, or with the command.

use std::collections::HashMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};
use std::{env, fs, io, thread};

use anyhow::{Context, anyhow};

use crate::python::error::Stop;

/// The internal command. Its arguments are the id of the watched process and the path of the package.
pub const COMMAND: &str = "run-watcher";

/// Short enough to see an interpreter before Celery writes a title over its command line.
const INTERVAL: Duration = Duration::from_millis(50);
/// How long an interpreter may lack the package. A launcher or a helper script has ended or called `exec` by then.
const GRACE: Duration = Duration::from_secs(3);
/// How long the watcher runs at most. An entry point may wait for a database and migrate it before the worker starts.
const LONGEST: Duration = Duration::from_secs(900);
const MAX_PROCESSES: usize = 256;

/// Starts the watcher of this process. The command runs without one if that fails.
pub fn start(program: &Path, package: &Path) {
    let mut command = Command::new(program);
    command.args([COMMAND, &std::process::id().to_string()]).arg(package).arg("--detach");
    let _ = command.env_clear().stdin(Stdio::null()).stdout(Stdio::null()).status();
}

pub fn run(words: &[String], at: usize) -> Result<ExitCode, Stop> {
    match &words[at + 1..] {
        // This process starts the real watcher and ends at once, so that the watcher is no child of the command. The
        // command would never reap a child that it does not know, or would wait for it.
        [pid, package, _detach] => {
            let spawn = |program| Command::new(program).args([COMMAND, pid, package]).spawn();
            env::current_exe().and_then(spawn).context("cannot watch the command")?;
        }
        [pid, package] => watch(pid, package),
        _ => return Err(anyhow!("this command is internal; use `celeriac run`").into()),
    }
    Ok(ExitCode::SUCCESS)
}

/// An interpreter that cannot find the package.
struct Suspect {
    advice: &'static str,
    since: Instant,
    program: Option<PathBuf>,
}

fn watch(root: &str, package: &str) {
    let (started, mut suspects) = (Instant::now(), HashMap::<String, Suspect>::new());
    while started.elapsed() < LONGEST && is_running(root) {
        suspects.retain(|pid, suspect| is_running(pid) && executable(pid) == suspect.program);
        for pid in descendants(root) {
            let program = executable(&pid);
            let words = strings(&pid, "cmdline").unwrap_or_default();
            if is_messenger(&words) {
                return;
            }
            match diagnose(&pid, &words, package) {
                Some(Ok(())) => drop(suspects.remove(&pid)),
                Some(Err(advice)) => {
                    suspects.entry(pid).or_insert(Suspect { advice, since: Instant::now(), program });
                }
                None => {}
            }
        }
        let lasting = suspects.iter().find(|(_, suspect)| suspect.since.elapsed() > GRACE);
        if let Some((pid, Suspect { advice, .. })) = lasting {
            let line = format!(
                "celeriac: cannot take over in Python process {pid}, so a worker or scheduler in it is Celery's own. \
                 {advice}\n"
            );
            let _ = io::stderr().write_all(line.as_bytes());
            return;
        }
        thread::sleep(INTERVAL);
    }
}

fn is_messenger(words: &[String]) -> bool {
    matches!(words, [_, command, fd, ..] if command.ends_with("messenger") && fd.parse::<u32>().is_ok())
}

/// Whether an interpreter imports the package; the error says what to do. `None` if that cannot be seen.
fn diagnose(pid: &str, words: &[String], package: &str) -> Option<Result<(), &'static str>> {
    let (program, arguments) = words.split_first()?;
    // This strips the version from names such as `python3.14t`.
    let name = program.rsplit('/').next()?.trim_end_matches(|letter: char| "0123456789.t".contains(letter));
    if !["python", "pypy"].contains(&name) {
        return None;
    }
    if ignores_environment(arguments) {
        return Some(Err("It ignores PYTHONPATH: remove -I or -E, or call celeriac.install()."));
    }
    let variables = strings(pid, "environ")?;
    let has_package = variables.iter().any(|text| text.starts_with("PYTHONPATH=") && text.contains(package));
    // setproctitle blanks the variables.
    let is_intact = variables.iter().all(|text| text.contains('='));
    let reset = "PYTHONPATH was reset: keep its entries, or put `celeriac run` after the reset.";
    if has_package { Some(Ok(())) } else { is_intact.then_some(Err(reset)) }
}

/// Whether the interpreter's own options have `-I` or `-E`.
fn ignores_environment(arguments: &[String]) -> bool {
    let mut arguments = arguments.iter();
    while let Some(letters) = arguments.next().and_then(|word| word.strip_prefix('-')) {
        // `-c` and `-m` end the interpreter's options. `-W` and `-X` take a value, which may be the next word.
        match letters.trim_start_matches(|letter| !"IEcmWX".contains(letter)).as_bytes() {
            [b'I' | b'E', ..] => return true,
            [b'c' | b'm', ..] => break,
            [b'W' | b'X'] => drop(arguments.next()),
            _ => {}
        }
    }
    false
}

fn is_running(pid: &str) -> bool {
    let state = read(format!("/proc/{pid}/stat")).unwrap_or_default();
    state.rsplit_once(") ").is_some_and(|(_, state)| !state.starts_with('Z'))
}

/// The program of a process. Unlike its command line, this changes only by `exec`, not by a new process title.
fn executable(pid: &str) -> Option<PathBuf> {
    fs::read_link(format!("/proc/{pid}/exe")).ok()
}

/// The process and those below it.
fn descendants(root: &str) -> Vec<String> {
    let mut found = vec![root.to_owned()];
    for index in 0..MAX_PROCESSES {
        let Some(pid) = found.get(index) else { break };
        for thread in fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten() {
            let children = read(thread.path().join("children")).unwrap_or_default();
            found.extend(children.split_whitespace().map(str::to_owned));
        }
    }
    found
}

/// `None` if the process has ended, or the file is private to another user.
fn strings(pid: &str, file: &str) -> Option<Vec<String>> {
    Some(read(format!("/proc/{pid}/{file}"))?.split_terminator('\0').map(str::to_owned).collect())
}

fn read(path: impl AsRef<Path>) -> Option<String> {
    fs::read(path).ok().map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_options_of_the_interpreter_count() {
        let ignores =
            |line: &str| ignores_environment(&line.split(' ').map(str::to_owned).collect::<Vec<_>>());
        for line in ["-I app.py", "-sE app.py", "-X dev -u -Im celery"] {
            assert!(ignores(line), "{line}");
        }
        for line in ["app.py -E", "-mcelery -E", "-um celery worker -E", "-Wignore::ImportWarning app.py"] {
            assert!(!ignores(line), "{line}");
        }
    }
}
