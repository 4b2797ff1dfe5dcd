//! Follows `docs/guides/tutorial-rust.md` as a reader does, in a temporary folder.
//!
//! The `rust` blocks of the page are `src/main.rs`. Its `sh` blocks run in their order, and a `text` block is the output
//! of the block before it. Only the git URL and the port are replaced.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;
use std::{env, fs};

use anyhow::{Context, Result, bail, ensure};
use celeriac_testkit::{Process, Signal, TempDir, free_port, workspace_root};

use crate::cargo::output;
use crate::setup::need;
use crate::test::build;

const PAGE: &str = "docs/guides/tutorial-rust.md";
/// What stands on the page for the reader's checkout.
pub const GIT_URL: &str = "file:///path/to/celeriac";
const ADDRESS: &str = "127.0.0.1:3000";
/// The block that starts the service.
const START: &str = "cargo run\n";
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
            "sh" => printed = reader.run(text)?,
            "text" => ensure!(printed == text, "{PAGE} promises\n{text}but the answer is\n{printed}"),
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

    pub fn shell(&self, script: &str) -> Command {
        let mut shell = Command::new("bash");
        shell.args(["-euo", "pipefail", "-c", script]).current_dir(&self.folder);
        // The dependencies are compiled once for all runs.
        shell.env("CARGO_TARGET_DIR", workspace_root().join("target/tutorial"));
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

/// The language and the text of each fenced block.
pub fn blocks(page: &str) -> impl Iterator<Item = (&str, &str)> {
    page.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'))
}
