//! The development tasks of celeriac. `cargo xtask` lists them.

mod bench;
mod broker;
mod browser;
mod cargo;
mod chaos;
mod check;
mod cloud;
mod demo;
mod dice;
mod dist;
mod files;
mod fuzz;
mod launcher;
mod lint;
mod moved_task;
mod neighbours;
mod openssl;
mod parity;
mod publishable;
mod setup;
mod snippets;
mod stored;
mod test;
mod tutorial;
mod upstream;
mod verify;
mod wheel;

use std::env;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

use anyhow::{Result, bail};

const USAGE: &str = "\
cargo xtask demo           builds the command without optimization, installs Celery, and runs the demo (--monitor, --help)
cargo xtask test           the quick tests, which need no server; --ci, --long: the other tiers (--help)
cargo xtask ci             runs .ci/run: what must pass before a change is merged
cargo xtask verify         the longer checks and samples of the longest, in steps; --full: all of them (--help)
cargo xtask setup          installs what the tests on servers need: Debian packages (as root) and a Python venv
cargo xtask check          formatting, lint, ruff, mypy, the manual, clippy, licences; --rustdoc: the API documentation
cargo xtask lint           who may depend on whom, the length of files, and that every test has a tier
cargo xtask snippets       runs the snippets of the manual
cargo xtask browser        the monitor's pages in Chromium; --screenshots: also replaces the pictures of the manual
cargo xtask chaos          runs generated deployments on celeriac and on Celery, and fails where celeriac does worse (--help)
cargo xtask chaos --beat   faults for three schedulers on each broker, and counts missing and repeated runs (--times N)
cargo xtask fuzz           builds the fuzz targets, and runs each for 10 s (--seconds N, names of targets)
cargo xtask parity         what becomes of tasks with celeriac and with Celery, side by side (--help)
cargo xtask upstream       Celery's own integration tests, with celeriac's worker; arguments go to pytest, after these:
                           --postgresql: on that broker; --postgresql-results: with that result store;
                           --program PATH: with that build; --files canvas,tasks: only those
cargo xtask stored         continues from what earlier versions have left in brokers and stores (--help)
cargo xtask tutorial       follows the Rust tutorial outside the checkout, with the last commit as its git dependency;
                           --prebuilt: with the working tree, and the command `celeriac` of the tests
                           --move: the guide that moves a task, with seeded workflows
cargo xtask wheel          installs the checkout by pip, and runs an app; --git: from a git URL; --sdist: from the sdist;
                           --debug: with the build of the tests, and the pure Python wheel too
cargo xtask dist           builds and tries the sdist and all wheels, in target/dist (--target NAME, --debug, --help)
cargo xtask package        packages and verifies the crates, and builds the API documentation with all features
cargo xtask neighbours     the crate resolves beside sqlx, diesel and others that link native libraries;
                           --compile: it also compiles, sends in transactions of sqlx, and runs a lean build
cargo xtask advisories     looks for dependencies that are vulnerable or yanked; needs the network
cargo xtask workflows      checks the GitHub workflows with actionlint, if it is installed

CELERIAC_TEST_CELERY=5.6.2 tests with that Celery instead of the newest, in a venv of its own.
CELERIAC_TEST_RABBITMQ=4   tests on RabbitMQ 4 instead of the machine's own; root only.
CELERIAC_TEST_PYTHON=...   tests with that interpreter, which has Celery already.";

fn main() -> ExitCode {
    let args: Vec<String> = env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    match run(&args) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Starts the task again with the variables for OpenSSL, so that all builds below it make the same choice.
fn prefer_system_openssl(args: &[&str]) -> Result<()> {
    let variables = openssl::variables()?;
    if !variables.is_empty() {
        bail!(Command::new(env::current_exe()?).args(args).envs(variables).exec());
    }
    Ok(())
}

fn run(args: &[&str]) -> Result<ExitCode> {
    prefer_system_openssl(args)?;
    match args {
        ["demo", args @ ..] => demo::demo(args),
        ["neighbours", args @ ..] => neighbours::neighbours(args).map(|()| ExitCode::SUCCESS),
        ["setup"] => setup::setup().map(|_| ExitCode::SUCCESS),
        ["test", args @ ..] => test::test(args),
        ["check"] => check::check().map(|()| ExitCode::SUCCESS),
        ["check", "--rustdoc"] => check::rustdoc().map(|()| ExitCode::SUCCESS),
        ["lint"] => lint::lint().map(|()| ExitCode::SUCCESS),
        ["ci"] => Err(Command::new(celeriac_testkit::workspace_root().join(".ci/run")).exec().into()),
        ["verify", args @ ..] => verify::verify(args),
        ["snippets"] => snippets::snippets().map(|()| ExitCode::SUCCESS),
        ["browser", args @ ..] => browser::browser(args),
        ["chaos", args @ ..] => chaos::chaos(args),
        ["fuzz", args @ ..] => fuzz::fuzz(args).map(|()| ExitCode::SUCCESS),
        ["parity", args @ ..] => parity::parity(args),
        ["upstream", args @ ..] => upstream::upstream(args).map(|()| ExitCode::SUCCESS),
        ["stored", args @ ..] => stored::stored(args),
        ["tutorial", "--move"] => moved_task::follow().map(|()| ExitCode::SUCCESS),
        ["tutorial", args @ ..] => tutorial::tutorial(args).map(|()| ExitCode::SUCCESS),
        ["wheel", args @ ..] => wheel::wheel(args).map(|()| ExitCode::SUCCESS),
        ["dist", args @ ..] => dist::dist(args).map(|()| ExitCode::SUCCESS),
        ["package"] => publishable::package().map(|()| ExitCode::SUCCESS),
        ["advisories"] => publishable::advisories().map(|()| ExitCode::SUCCESS),
        ["workflows"] => publishable::workflows().map(|()| ExitCode::SUCCESS),
        ["bench", args @ ..] => bench::bench(args).map(|()| ExitCode::SUCCESS),
        [] | ["help" | "-h" | "--help"] => {
            println!("{USAGE}\n\n{}", bench::usage());
            Ok(ExitCode::SUCCESS)
        }
        _ => bail!("no such task: {}\n{USAGE}", args.join(" ")),
    }
}
