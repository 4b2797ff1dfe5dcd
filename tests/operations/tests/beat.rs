//! Periodic tasks: `beat`, `worker -B` and `schedule`. `cargo xtask chaos --beat` adds freezes and outages.

mod classes;
mod deploys;
mod entries;
mod hosted;
mod instances;
mod operation;
mod rust;
mod setups;

use celeriac_testkit::{Process, eventually};
use serde_json::Value;

use crate::project::{DEADLINE, Program, Project, output, start, stop};

const APP: &str = include_str!("apps/periodic.py");
const LEADING: &str = "beat: Leading";
const STANDING_BY: &str = "beat: Standing by";

/// A project whose schedule this code makes.
fn on_redis(schedule: &str) -> Project {
    Project::on_redis(APP).with("SCHEDULE", schedule)
}

fn on_rabbitmq(schedule: &str) -> Project {
    Project::on_rabbitmq(APP).with("SCHEDULE", schedule)
}

fn on_sqlite(schedule: &str) -> Project {
    let mut project = on_redis(schedule);
    project.broker = format!("sqla+sqlite:///{}", project.dir.path().join("broker.db").display());
    project
}

impl Project {
    /// Starts `beat`, and waits for a line.
    fn beat(&self, line: &str) -> Process {
        start(&self.line(Program::Celeriac, "beat -l info"), line)
    }

    /// Takes the messages from the queue. Returns the first argument and the id of each.
    fn drain(&self) -> Vec<(String, String)> {
        let code =
            "print(json.dumps([(message.decode()[0][0], message.headers['id']) for message in drain()]))";
        serde_json::from_str(&self.in_app(code)).unwrap()
    }

    /// `schedule WORDS`, which must succeed, with the broker in place of the app: that starts no Python.
    fn schedule(&self, words: &[&str]) -> String {
        output(&self.command(Program::Celeriac, &[&["schedule"], words].concat()))
    }

    fn list(&self) -> Vec<Value> {
        serde_json::from_str(&self.schedule(&["list", "--json"])).unwrap()
    }

    fn entry(&self, name: &str) -> Value {
        eventually(DEADLINE, name, || self.list().into_iter().find(|entry| entry["name"] == name))
    }

    /// Waits until an entry has run so many more times.
    fn wait_for_runs(&self, name: &str, more: u64) {
        let runs = || self.entry(name)["runs"].as_u64().unwrap();
        let wanted = runs() + more;
        eventually(DEADLINE, "more runs", || (runs() >= wanted).then_some(()));
    }
}

/// Runs `beat` until it has sent what is due at its start. Celery's does not end reliably while it sends.
fn send_what_is_due(project: &Project, program: Program, options: &str, last: &str) {
    let line = if program == Program::Celery { "beat: Waking up in" } else { last };
    let beat = start(&project.line(program, &format!("beat -l debug {options}")), line);
    stop(&beat);
    assert!(!beat.log().contains("ERROR") && !beat.log().contains("cannot send"), "{}", beat.log());
}

fn count(messages: &[(String, String)], name: &str) -> u64 {
    messages.iter().filter(|(argument, _)| argument == name).count() as u64
}
