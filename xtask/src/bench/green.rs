//! How long the pools gevent and eventlet take for 1,000 waiting tasks that each sleep 1 s, at `-c 1000`.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use celeriac_testkit::{Process, Python, RabbitMq, TempDir, workspace_root};

use super::options::Options;
use super::programs::build_release;
use super::table::{median, print};
use crate::files::workspace_file;
use crate::setup::setup;

const DEADLINE: Duration = Duration::from_secs(120);

/// Runs both pools of celeriac and of Celery, several rounds, and prints medians.
///
/// # Errors
/// When celeriac does not build, or the client fails.
pub fn green(options: &Options) -> Result<()> {
    setup()?;
    build_release()?;
    let server = RabbitMq::start_plain();
    let python = Python::find().command();
    let python = Path::new(python.get_program());
    let mut rows = Vec::new();
    for pool in ["gevent", "eventlet"] {
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        for _ in 0..options.rounds {
            let mut celeriac = Command::new(workspace_root().join("target/release/celeriac"));
            ours.push(round(&server, celeriac.arg("--python").arg(python), pool)?);
            theirs.push(round(&server, Command::new(python).args(["-m", "celery"]), pool)?);
        }
        rows.push(vec![pool.to_owned(), format!("{:.2}", median(ours)), format!("{:.2}", median(theirs))]);
    }
    print(&["median seconds", "celeriac", "celery"], &rows);
    Ok(())
}

/// The seconds from the request to consume a full queue to the end of its last task.
fn round(server: &RabbitMq, program: &mut Command, pool: &str) -> Result<f64> {
    let (vhost, dir) = (server.vhost(), TempDir::new());
    dir.write("greenapp.py", workspace_file("benches/green/greenapp.py"));
    let start = |command: &mut Command| {
        command.env("CELERY_BROKER_URL", vhost.url()).env("C_FORCE_ROOT", "1");
        Process::start(command.current_dir(dir.path()))
    };
    let worker = start(program.args(["-A", "greenapp", "worker", "-l", "info", "-c", "1000", "-P", pool]));
    worker.wait_for_line(" ready.", DEADLINE);
    let client = start(Python::find().command().arg("greenapp.py"));
    ensure!(client.wait(DEADLINE).success(), "the client failed:\n{}", client.log());
    Ok(client.stdout().trim().parse()?)
}
