//! Follows `docs/guides/tutorial-rust.md` as a reader does, in a temporary folder.
//!
//! The `rust` blocks of the page are `src/main.rs`. Its `sh` blocks run in their order, and a `text` block is the output
//! of the block before it. Only the git URL and the ports are replaced, and ids and times may differ. libpq's variables
//! lead to a PostgreSQL of the testkit.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{env, fs};

use anyhow::{Context, Result, bail, ensure};
use celeriac_testkit::{Postgres, Process, Signal, TempDir, eventually, free_port, workspace_root};

use crate::cargo::output;
use crate::setup::need;
use crate::test::build;

const PAGE: &str = "docs/guides/tutorial-rust.md";
/// What stands on the page for the reader's checkout.
pub const GIT_URL: &str = "file:///path/to/celeriac";
const ADDRESS: &str = "127.0.0.1:3000";
/// The block that starts the service.
const START: &str = "cargo run\n";
/// The block that lists a failed task, which the worker keeps a moment after it has stored the result.
const LIST: &str = "celeriac -b postgresql:///wordcount failed list\n";
/// How long the service may take to start, with a cold build.
const BUILD_TIME: Duration = Duration::from_secs(30 * 60);
const STOP_TIME: Duration = Duration::from_secs(30);

/// Follows the page with the last commit of this checkout. With `--prebuilt` the program depends on the working
/// tree, and the command `celeriac` is that of the tests.
///
/// # Errors
/// When a command fails, an answer differs from the page, or the service does not stop gracefully.
pub fn tutorial(args: &[&str]) -> Result<()> {
    let prebuilt = match args {
        [] => None,
        ["--prebuilt"] => {
            build()?;
            env::current_exe()?.parent().map(Path::to_owned)
        }
        _ => bail!("usage: cargo xtask tutorial [--prebuilt | --move]"),
    };
    need(&[("curl", "curl"), ("postgresql", "pg_ctlcluster")])?;
    let page = fs::read_to_string(workspace_root().join(PAGE)).context(PAGE)?;
    let blocks = blocks(&page);
    let (temporary, server) = (TempDir::new(), Postgres::start());
    let variables = server.variables().map(|(name, value)| (name.to_owned(), value)).into();
    let mut reader = Reader { prebuilt, variables, ..Reader::new(temporary.path()) };

    let (mut program, mut printed, mut service) = (String::new(), String::new(), None);
    for (language, text) in blocks {
        match language {
            "rust" => {
                program.push_str(text);
                fs::write(reader.folder.join("src/main.rs"), &program).context("src/main.rs")?;
            }
            "sh" if text == START => service = Some(reader.start()),
            "sh" if text.starts_with("cargo install ") && reader.prebuilt.is_some() => {}
            "sh" if text.ends_with(" monitor\n") => reader.look_at_monitor(text)?,
            "sh" if text == LIST => {
                let list = || reader.run(text).ok().filter(|list| !list.starts_with("No failed tasks"));
                printed = eventually(STOP_TIME, "a failed task", list);
            }
            "sh" => printed = reader.run(text)?,
            "text" => {
                ensure!(
                    masked(&printed) == masked(text),
                    "{PAGE} promises\n{text}but the answer is\n{printed}"
                );
            }
            _ => bail!("{PAGE} has a block in the unknown language {language:?}"),
        }
    }
    ensure!(printed.contains("test result: ok"), "{PAGE} does not end with its tests");

    let service = service.with_context(|| format!("{PAGE} does not start the service"))?;
    stop(&service, Signal::INT)?;
    eprint!("{}", service.stdout());
    for line in ["received", "retry", "succeeded"] {
        ensure!(service.stdout().contains(line), "the service has not logged {line:?}");
    }
    stop(&reader.start(), Signal::TERM)?;
    eprintln!("{PAGE} works");
    Ok(())
}

/// The reader's terminal.
pub struct Reader {
    folder: PathBuf,
    address: String,
    variables: Vec<(String, String)>,
    /// The folder of the tests' command `celeriac`, if that and the working tree stand for the last commit.
    prebuilt: Option<PathBuf>,
}

impl Reader {
    pub fn new(folder: &Path) -> Self {
        let address = format!("127.0.0.1:{}", free_port());
        Reader { folder: folder.to_owned(), address, variables: Vec::new(), prebuilt: None }
    }

    /// Runs a block, and returns what it prints. Later blocks have the folder that it changes to, and its exports.
    pub fn run(&mut self, block: &str) -> Result<String> {
        let root = workspace_root();
        let script = match self.prebuilt {
            Some(_) => {
                let path = format!("--path '{}'", root.join("crates/celeriac").display());
                block.replace(&format!("--git {GIT_URL}"), &path)
            }
            None => block.replace(GIT_URL, &format!("'file://{}'", root.display())),
        };
        let script = script.replace(ADDRESS, &self.address);
        // Optimizing the command would take longer than all the rest.
        let script = script.replace("cargo install ", "cargo install --debug ");
        eprint!("{script}");
        let printed = output(&mut self.shell(&script))?;
        eprint!("{printed}");
        if let Some(folder) = block.lines().find_map(|line| line.strip_prefix("cd ")) {
            self.folder.push(folder);
        }
        let exports = block.lines().filter_map(|line| line.strip_prefix("export ")?.split_once('='));
        self.variables.extend(exports.map(|(name, value)| (name.to_owned(), value.to_owned())));
        Ok(printed)
    }

    /// Starts the service, and waits until its worker is ready.
    fn start(&self) -> Process {
        eprint!("{START}");
        let service = Process::start(&self.shell(&format!("exec {START}")));
        service.wait_for_line(" ready.", BUILD_TIME);
        service
    }

    /// Starts the monitor, and checks that the worker's task events reach it.
    fn look_at_monitor(&self, block: &str) -> Result<()> {
        eprint!("{block}");
        let monitor = Process::start(self.shell(&format!("exec {block}")).env("FLOWER_PORT", "0"));
        let line = monitor.wait_for_line("The monitor is at ", STOP_TIME);
        let url = line.split_whitespace().last().unwrap_or_default().replace("/?", "/api/tasks?");
        let address = &self.address;
        let script = format!("curl -s {address}/reports/$$ --json '[\"a\"]'; curl -s '{url}'");
        let tasks = || output(&mut self.shell(&script)).ok().filter(|tasks| tasks.contains("SUCCESS"));
        eventually(STOP_TIME, "a task in the monitor", tasks);
        monitor.signal(Signal::INT);
        ensure!(monitor.wait(STOP_TIME).success(), "the monitor has failed\n{}", monitor.log());
        Ok(())
    }

    pub fn shell(&self, script: &str) -> Command {
        let mut shell = Command::new("bash");
        shell.args(["-euo", "pipefail", "-c", script]).current_dir(&self.folder);
        // The dependencies are compiled once for all runs.
        let target = if self.prebuilt.is_some() { "target/neighbours" } else { "target/tutorial" };
        let target = workspace_root().join(target);
        shell.env("CARGO_PROFILE_DEV_DEBUG", "false").envs(self.variables.iter().cloned());
        shell.env("CARGO_TARGET_DIR", &target).env("CARGO_INSTALL_ROOT", &target);
        // The folder of the command `celeriac`.
        let installed = self.prebuilt.clone().unwrap_or_else(|| target.join("bin"));
        shell.env("PATH", format!("{}:{}", installed.display(), env::var("PATH").unwrap_or_default()));
        shell.env("ADDRESS", &self.address).env("no_proxy", "127.0.0.1").env("RUST_LOG", "info");
        shell
    }
}

fn stop(service: &Process, signal: Signal) -> Result<()> {
    service.signal(signal);
    let status = service.wait(STOP_TIME);
    let is_graceful = status.success() && service.stdout().ends_with("stopped\n");
    ensure!(is_graceful, "no graceful shutdown after {signal:?}: {status}\n{}", service.log());
    // Cargo also shows the warnings of a dependency that it has by a path.
    let has_warnings = service.stderr().contains("warning: `wordcount`");
    ensure!(!has_warnings, "the program has warnings\n{}", service.stderr());
    Ok(())
}

/// The words of an output, without its ids and times.
fn masked(text: &str) -> Vec<&str> {
    let differs =
        |word: &str| word.len() >= 20 && word.chars().all(|c| c.is_ascii_hexdigit() || "-:TZ".contains(c));
    text.split_whitespace().map(|word| if differs(word) { "*" } else { word }).collect()
}

/// The language and the text of each fenced block.
pub fn blocks(page: &str) -> impl Iterator<Item = (&str, &str)> {
    page.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'))
}
