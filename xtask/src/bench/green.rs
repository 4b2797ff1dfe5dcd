//! How long the pools gevent and eventlet take for 1,000 waiting tasks that each sleep 1 s, at `-c 1000`.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use celeriac_testkit::{Process, Python, RabbitMq, TempDir};

use super::driver::{Figures, Row, run};
use super::options::Options;
use super::programs::{both, build_release, celery};
use crate::files::workspace_file;

const DEADLINE: Duration = Duration::from_secs(120);

pub fn green(options: &Options) -> Result<()> {
    let (celeriac, server) = (build_release()?, &RabbitMq::start_plain());
    let row = |pool| Row::new(pool, both(&celeriac), move |program| round(server, *program, pool));
    run(options, ["gevent", "eventlet"].map(row).into())
}

/// From the request to consume a full queue to the end of its last task.
fn round(server: &RabbitMq, program: Option<&Path>, pool: &str) -> Result<Figures> {
    let (vhost, dir) = (server.vhost(), TempDir::new());
    dir.write("greenapp.py", workspace_file("benches/green/greenapp.py"));
    let start = |command: &mut Command| {
        Process::start(command.current_dir(dir.path()).env("CELERY_BROKER_URL", vhost.url()))
    };
    let worker =
        start(celery(program).args(["-A", "greenapp", "worker", "-l", "info", "-c", "1000", "-P", pool]));
    worker.wait_for_line(" ready.", DEADLINE);
    let client = start(Python::find().command().arg("greenapp.py"));
    ensure!(client.wait(DEADLINE).success(), "the client failed:\n{}", client.log());
    Ok(vec![("seconds", client.stdout().trim().parse()?)])
}
