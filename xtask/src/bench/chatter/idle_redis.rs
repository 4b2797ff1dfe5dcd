//! What one idle worker of a Python app asks of Redis, which hosted servers bill by command.

use std::path::Path;
use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use celeriac_testkit::{Python, Redis};

use crate::bench::table::print;
use crate::launcher::{Launcher, start_worker};

const DAY: f64 = 86_400.0;
/// The name of each setup, its user of Redis, and the options of its two workers.
const SETUPS: [(&str, &str, &[&str]); 4] = [
    ("defaults", "", &[]),
    ("10 queues", "", &["-Q", "a,b,c,d,e,f,g,h,i,j"]),
    ("no gossip or heartbeats", "", &["--without-gossip", "--without-mingle", "--without-heartbeat"]),
    ("no CLIENT TRACKING", "plain:word@", &[]),
];

/// Runs Celery's worker and celeriac's in each setup, all at once and each in a database of its own.
pub fn measure(celeriac: &Path, settle: Duration, span: Duration) -> Result<()> {
    let server = Redis::start();
    server.cli(&["ACL", "SETUSER", "plain", "on", ">word", "~*", "&*", "+@all", "-client|tracking"]);
    let (launcher, mut workers) = (Launcher::as_in_tests(&Python::find()), Vec::new());
    for (_, login, options) in SETUPS {
        for program in [None, Some(celeriac)] {
            let url = format!("redis://{login}127.0.0.1:{}/{}", server.port(), workers.len());
            let mut command = launcher.celery(program, "-A pyapp worker -l info -c 1");
            workers.push(start_worker(command.args(options).env("BROKER", url)));
        }
    }
    thread::sleep(settle);
    let traffic = server.record(|| thread::sleep(span));
    for worker in &workers {
        ensure!(worker.exit_status().is_none(), "a worker ended:\n{}", worker.log());
    }
    let compare = |counts: [usize; 2]| {
        let [celery, celeriac] = counts.map(|count| count as f64 * DAY / span.as_secs_f64() / 1000.0);
        [format!("{celery:.0}"), format!("{celeriac:.0}"), format!("{:.2}", celeriac / celery)]
    };
    let rows = SETUPS.iter().zip((0..).step_by(2)).map(|((name, ..), first)| {
        let requests = compare([first, first + 1].map(|database| traffic.requests(database)));
        let commands = compare([first, first + 1].map(|database| traffic.commands(database)));
        [&[(*name).to_owned()][..], &requests, &commands].concat()
    });
    let head = [
        "idle on Redis, thousands a day",
        "requests: Celery",
        "celeriac",
        "ratio",
        "commands: Celery",
        "celeriac",
        "ratio",
    ];
    print(&head, &rows.collect::<Vec<_>>());
    Ok(())
}
