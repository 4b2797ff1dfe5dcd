//! `schedule`, health checks and metrics.

use std::io::{Read, Write};
use std::net::TcpStream;

use celeriac_testkit::{Process, Signal, eventually, free_port};

use super::{LEADING, STANDING_BY, count, on_rabbitmq, on_redis, on_sqlite};
use crate::project::{DEADLINE, Program, Project, output, start, stop};

const SCHEDULE: &str = "add('often', 0.25); add('rare\\x1b[31m', 3600, args=['rare'])";
const RARE: &str = "rare\x1b[31m";

#[test]
fn entries_are_listed_paused_resumed_and_run() {
    for project in [on_redis(SCHEDULE), on_rabbitmq(SCHEDULE), on_sqlite(SCHEDULE)] {
        assert!(project.schedule(&["list"]).starts_with("No periodic tasks"));
        let beat = project.beat(LEADING);
        project.wait_for_runs("often", 1);
        assert_eq!(project.schedule(&["pause", "often"]), "Paused often.");
        let runs = project.entry("often")["runs"].clone();
        stop(&beat);
        let refused = Process::start(&project.command(Program::Celeriac, &["schedule", "run", RARE]));
        assert!(
            refused.wait(DEADLINE).code() == Some(1)
                && refused.log().contains("no scheduler is running for proj")
        );
        let beat = project.beat(LEADING);
        eventually(DEADLINE, "the scheduler", || (project.entry(RARE)["state"] == "active").then_some(()));
        let id = project.schedule(&["run", RARE]);
        eventually(DEADLINE, "the run", || (project.entry(RARE)["runs"] == 1).then_some(()));
        let table = output(&project.line(Program::Celeriac, "schedule list"));
        let rows: Vec<Vec<_>> = table
            .lines()
            .map(|line| line.split("  ").map(str::trim).filter(|cell| !cell.is_empty()).collect())
            .collect();
        assert_eq!(rows[0], ["name", "task", "schedule", "last run", "next run", "runs", "missed", "state"]);
        assert_eq!(
            [rows[1][0], rows[1][2], rows[1][4], rows[1][5], rows[1][7]],
            ["often", "every 250ms", "-", &runs.to_string(), "paused"]
        );
        assert_eq!([rows[2][0], rows[2][2], rows[2][7]], ["rare\\u{1b}[31m", "every 1h", "active"]);
        project.schedule(&["resume", "often"]);
        project.wait_for_runs("often", 2);
        stop(&beat);
        let messages = project.drain();
        assert!(messages.contains(&("rare".to_owned(), id)) && count(&messages, "rare") == 1, "{messages:?}");
    }
}

#[test]
fn mistakes_are_named() {
    let mut project = on_redis(SCHEDULE);
    let _beats = ["proj", "other"]
        .map(|app| start(project.line(Program::Celeriac, "beat -l info").env("NAME", app), "task often"));
    eventually(DEADLINE, "both apps", || (project.list().len() == 4).then_some(()));
    let fails = |project: &Project, words: &[&str], code, text: &str| {
        let process = Process::start(&project.command(Program::Celeriac, words));
        assert!(
            process.wait(DEADLINE).code() == Some(code) && process.log().contains(text),
            "{}",
            process.log()
        );
    };
    fails(&project, &["schedule", "pause", "often"], 1, "several entries are named \"often\"");
    fails(&project, &["-A", "proj", "schedule", "pause", "never"], 1, "there is no entry \"never\"");
    fails(&project, &["-A", "proj", "schedule", "stop"], 2, "unrecognized subcommand");
    fails(&project, &["-A", "proj", "beat", "--http", "everywhere"], 2, "expected IP:PORT");
    output(&project.line(Program::Celeriac, "schedule pause often"));
    let paused: Vec<_> = project.list().into_iter().filter(|entry| entry["paused"] == true).collect();
    assert!(paused.len() == 1 && paused[0]["app"] == "proj", "{paused:?}");
    project.broker = format!("redis://127.0.0.1:{}/0", free_port());
    fails(&project, &["-A", "proj", "schedule", "list"], 1, "Connection refused");
}

/// The whole answer; nothing if the port is closed.
pub fn get(port: u16, path: &str) -> String {
    let ask = || {
        let (mut stream, mut answer) = (TcpStream::connect(("127.0.0.1", port))?, String::new());
        stream.write_all(format!("GET {path} HTTP/1.1\r\n\r\n").as_bytes())?;
        stream.read_to_string(&mut answer).map(|_| answer)
    };
    ask().unwrap_or_default()
}

pub fn wait_for(port: u16, path: &str, text: &str) {
    eventually(DEADLINE, text, || get(port, path).contains(text).then_some(()));
}

#[test]
fn health_and_metrics_show_the_role_and_the_entries() {
    let mut project = on_redis(SCHEDULE);
    let [leading, embedded, cut_off] = [(); 3].map(|()| free_port());
    let line = format!("beat -l info --http 127.0.0.1:{leading} --liveness-timeout 1 --liveness-file live");
    let leader = start(&project.line(Program::Celeriac, &line), LEADING);
    let line = format!("worker -B -c 1 -l info --http 127.0.0.1:{embedded}");
    let _worker = start(&project.line(Program::Celeriac, &line), STANDING_BY);
    let lateness = "\nceleriac_beat_entry_lateness_seconds{entry=\"often\"} ";
    wait_for(leading, "/metrics", lateness);
    wait_for(embedded, "/metrics", "\nceleriac_beat_leader 0\n");
    assert!(get(leading, "/readyz").starts_with("HTTP/1.1 200") && project.dir.path().join("live").exists());
    leader.signal(Signal::STOP);
    wait_for(leading, "/livez", "does not respond");
    wait_for(embedded, "/metrics", lateness);
    leader.signal(Signal::CONT);
    wait_for(leading, "/readyz", "200 OK");
    project.broker = format!("redis://127.0.0.1:{}/0", free_port());
    let beat = start(
        &project.line(Program::Celeriac, &format!("beat --http 127.0.0.1:{cut_off}")),
        "beat: Connection error",
    );
    assert!(get(cut_off, "/readyz").ends_with("connecting\n") && get(cut_off, "/livez").ends_with("ok\n"));
    stop(&beat);
}
