//! One large chord, from the start of sending to the result of its body, with Redis as broker and store.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use celeriac_testkit::{Process, Python, workspace_root};

use super::package::{self, finish};
use crate::bench::driver::Row;

const PARTS: u32 = 10_000;

const CONTENDERS: [Contender; 3] =
    [Contender::Celery, Contender::Celeriac { concurrency: 2 }, Contender::Celeriac { concurrency: 100 }];

pub fn row() -> Row<'static> {
    let contenders = CONTENDERS.map(|contender| (contender.name(), contender));
    Row::new("chord", contenders, |contender| Ok(vec![("seconds", contender.seconds()?)]))
}

/// A client and a worker, each a process of its own.
#[derive(Clone, Copy)]
enum Contender {
    Celery,
    Celeriac { concurrency: u32 },
}

impl Contender {
    fn name(self) -> String {
        match self {
            Self::Celery => "Celery, prefork, concurrency 2".to_owned(),
            Self::Celeriac { concurrency } => format!("celeriac, async tasks, concurrency {concurrency}"),
        }
    }

    fn seconds(self) -> Result<f64> {
        let server = package::redis();
        let url = server.url(0);
        let (worker, client) = match self {
            Self::Celery => (
                python(&url, &["-m", "celery", "-A", "chordapp", "worker", "-c", "2", "-l", "warning"]),
                python(&url, &["chordapp.py", &PARTS.to_string()]),
            ),
            Self::Celeriac { concurrency } => (rust("work", &url, concurrency), rust("send", &url, PARTS)),
        };
        let worker = Process::start(&worker);
        let printed = finish(&client).with_context(|| format!("the worker's log:\n{}", worker.log()))?;
        ensure!(worker.exit_status().is_none(), "the worker ended:\n{}", worker.log());
        Ok(printed.trim().parse()?)
    }
}

fn python(url: &str, args: &[&str]) -> Command {
    let mut command = Python::find().command();
    command.args(args).current_dir(workspace_root().join("benches/library"));
    command.env("BROKER", url).env("C_FORCE_ROOT", "1");
    command
}

fn rust(what: &str, url: &str, number: u32) -> Command {
    let mut command = package::program("chord");
    command.args([what, url, &number.to_string()]);
    command
}
