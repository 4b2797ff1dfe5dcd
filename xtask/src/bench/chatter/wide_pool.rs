//! The bytes that pass through Redis for a task of the pool gevent, while nearly all of its 1,000 slots are busy.

use std::time::Duration;

use anyhow::Result;
use celeriac_testkit::{Process, Python, Redis};

use super::contender::Contender;
use super::plan::{Fleet, Plan};
use super::report::{Report, Row};
use crate::launcher::{Launcher, finish, start_worker};

const DEADLINE: Duration = Duration::from_secs(300);

/// Measures Celery and the contenders at the same time, each on a Redis of its own.
pub fn measure(plan: &Plan, report: &mut Report) -> Result<()> {
    let own = plan.contenders.iter().filter(|one| **one == Contender::This);
    let mut runs = Vec::new();
    for &contender in own.chain(&[Contender::Celery]) {
        let program = (contender != Contender::Celery).then(|| plan.programs.command()).transpose()?;
        let server = Redis::start_with(&["--appendonly", "no"]);
        let launcher = Launcher::as_in_tests(&Python::find())
            .with_file("benches/chatter/wideapp.py")
            .env("BROKER", server.url(0));
        let worker =
            start_worker(&launcher.celery(program.as_deref(), "-A wideapp worker -l info -P gevent -c 1000"));
        runs.push((contender, Process::start(&launcher.python("wideapp.py")), worker, server, launcher));
    }
    for (contender, client, ..) in &runs {
        let fleet = Fleet { contender: *contender, broker: "redis", size: 1, storms: Vec::new() };
        let mut row = Row::new(&fleet, "bytes");
        row.put("bytes a task", finish(client, DEADLINE)?.parse()?);
        println!("{} with gevent\n  {row}", contender.name());
        report.rows.push(row);
    }
    Ok(())
}
