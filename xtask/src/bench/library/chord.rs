//! One large chord, from the start of sending to the result of its body, with Redis as broker and store.
//!
//! A small chord comes first, as a warm-up. Celery's client waits with `follow_parents=False`, because a plain `get()`
//! takes minutes.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use celeriac_testkit::{Process, Python};

use super::package::{self, finish};
use crate::bench::driver::Row;
use crate::launcher::Launcher;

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
        let launcher =
            Launcher::as_in_tests(&Python::find()).in_folder("benches/library").env("BROKER", &url);
        let (worker, client) = match self {
            Self::Celery => (
                launcher.celery(None, "-A chordapp worker -c 2 -l warning"),
                launcher.python(&format!("chordapp.py {PARTS}")),
            ),
            Self::Celeriac { concurrency } => (rust("work", &url, concurrency), rust("send", &url, PARTS)),
        };
        let worker = Process::start(&worker);
        let printed = finish(&client).with_context(|| format!("the worker's log:\n{}", worker.log()))?;
        ensure!(worker.exit_status().is_none(), "the worker ended:\n{}", worker.log());
        Ok(printed.trim().parse()?)
    }
}

fn rust(what: &str, url: &str, number: u32) -> Command {
    let mut command = package::program("chord");
    command.args([what, url, &number.to_string()]);
    command
}
