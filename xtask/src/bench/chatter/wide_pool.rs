//! The bytes that pass through Redis for a task of the pool gevent, while nearly all of its 1,000 slots are busy.

use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use celeriac_testkit::{Process, Python, Redis, TempDir};

use super::contender::Contender;
use super::plan::{Fleet, Plan};
use super::report::{Report, Row};
use crate::bench::programs::celery;
use crate::files::workspace_file;

const DEADLINE: Duration = Duration::from_secs(300);

/// Measures Celery and the contenders at the same time, each on a Redis of its own.
pub fn measure(plan: &Plan, report: &mut Report) -> Result<()> {
    let own = plan.contenders.iter().filter(|one| matches!(one, Contender::This | Contender::Released));
    let mut runs = Vec::new();
    for &contender in own.chain(&[Contender::Celery]) {
        let program =
            (contender != Contender::Celery).then(|| plan.programs.command(contender)).transpose()?;
        let (server, folder) = (Redis::start_with(&["--appendonly", "no"]), TempDir::new());
        folder.write("wideapp.py", workspace_file("benches/chatter/wideapp.py"));
        let start = |command: &mut Command| {
            Process::start(command.current_dir(folder.path()).env("BROKER", server.url(0)))
        };
        let options = ["-A", "wideapp", "worker", "-l", "info", "-P", "gevent", "-c", "1000"];
        let worker = start(celery(program.as_deref()).args(options));
        worker.wait_for_line(" ready.", DEADLINE);
        let client = start(Python::find().command().arg("wideapp.py"));
        runs.push((contender, client, worker, server, folder));
    }
    for (contender, client, ..) in &runs {
        ensure!(client.wait(DEADLINE).success(), "the client failed:\n{}", client.log());
        let fleet = Fleet { contender: *contender, broker: "redis", size: 1, storms: Vec::new() };
        let mut row = Row::new(&fleet, "bytes");
        row.put("bytes a task", client.stdout().trim().parse()?);
        println!("{} with gevent\n  {row}", contender.name());
        report.rows.push(row);
    }
    Ok(())
}
