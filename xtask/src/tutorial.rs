//! Follows `docs/guides/tutorial-rust.md` as a reader does, in a temporary folder.
//!
//! The `rust` blocks of the page are `src/main.rs`. Its `sh` blocks run in their order, and a `text` block is the output
//! of the block before it. Only the git URL and the ports are replaced, and ids and times may differ.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{env, fs};

use anyhow::{Context, Result, bail, ensure};
use celeriac_testkit::{Process, Signal, TempDir, eventually, free_port, workspace_root};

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
const LIST: &str = "celeriac -b sqlite:queue.db failed list\n";
/// How long the service may take to start, with a cold build.
const BUILD_TIME: Duration = Duration::from_secs(30 * 60);
const STOP_TIME: Duration = Duration::from_secs(30);

/// Follows the page with the last commit of this checkout. With `--prebuilt` it skips the page's cargo commands, and
/// sends the requests to the example `tutorial` of the workspace.
///
/// # Errors
/// When a command fails, an answer differs from the page, or the service does not stop gracefully.
pub fn tutorial(args: &[&str]) -> Result<()> {
    let prebuilt = match args {
        [] => None,
        ["--prebuilt"] => {
            build()?;
            Some(env::current_exe()?.with_file_name("examples/tutorial"))
        }
        _ => bail!("usage: cargo xtask tutorial [--prebuilt | --move]"),
    };
    need(&[("curl", "curl")])?;
    let page = fs::read_to_string(workspace_root().join(PAGE)).context(PAGE)?;
    let blocks = blocks(&page);
    let temporary = TempDir::new();
    let address = format!("127.0.0.1:{}", free_port());
    let mut reader = Reader { folder: temporary.path().to_owned(), address, prebuilt };

    let (mut program, mut printed, mut service) = (String::new(), String::new(), None);
    for (language, text) in blocks {
        match language {
            "rust" if reader.prebuilt.is_some() => {}
            "rust" => {
                program.push_str(text);
                fs::write(reader.folder.join("src/main.rs"), &program).context("src/main.rs")?;
            }
            "sh" if text == START => service = Some(reader.start()),
            "sh" if text.starts_with("cargo ") && reader.prebuilt.is_some() => {}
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
    ensure!(
        reader.prebuilt.is_some() || printed.contains("test result: ok"),
        "{PAGE} does not end with its tests"
    );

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
    pub folder: PathBuf,
    pub address: String,
    pub prebuilt: Option<PathBuf>,
}

impl Reader {
    /// Runs a block, and returns what it prints. Later blocks run in the folder that it changes to.
    pub fn run(&mut self, block: &str) -> Result<String> {
        let url = format!("'file://{}'", workspace_root().display());
        let script = block.replace(GIT_URL, &url).replace(ADDRESS, &self.address);
        // Optimizing the command would take longer than all the rest.
        let script = script.replace("cargo install ", "cargo install --debug ");
        eprint!("{script}");
        let printed = output(&mut self.shell(&script))?;
        eprint!("{printed}");
        if let Some(folder) = block.lines().find_map(|line| line.strip_prefix("cd ")) {
            self.folder.push(folder);
        }
        Ok(printed)
    }

    /// Starts the service, and waits until its worker is ready.
    fn start(&self) -> Process {
        eprint!("{START}");
        let service = match &self.prebuilt {
            Some(program) => Process::start(self.shell("exec \"$0\"").arg(program)),
            None => Process::start(&self.shell(&format!("exec {START}"))),
        };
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
        let script = format!(
            "curl -s {address}/reports -H 'content-type: application/json' -d '[\"a.txt\"]'; curl -s '{url}'"
        );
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
        let target = workspace_root().join("target/tutorial");
        shell.env("CARGO_TARGET_DIR", &target).env("CARGO_INSTALL_ROOT", &target);
        // The folder of the command `celeriac`.
        let built = self.prebuilt.as_deref().and_then(|example| example.ancestors().nth(2));
        let installed = built.map_or_else(|| target.join("bin"), Path::to_owned);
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
    ensure!(!service.stderr().contains("warning"), "the program has warnings\n{}", service.stderr());
    Ok(())
}

/// The words of an output, without its ids and times. The example's tasks get the names that the reader's have.
fn masked(text: &str) -> Vec<String> {
    let differs =
        |word: &str| word.len() >= 20 && word.chars().all(|c| c.is_ascii_hexdigit() || "-:TZ".contains(c));
    let mask =
        |word: &str| if differs(word) { "*".to_owned() } else { word.replace("tutorial.", "wordcount.") };
    text.split_whitespace().map(mask).collect()
}

/// The language and the text of each fenced block.
pub fn blocks(page: &str) -> impl Iterator<Item = (&str, &str)> {
    page.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'))
}
