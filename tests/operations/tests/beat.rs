//! Periodic tasks: `beat`, `worker -B` and `schedule`. `cargo xtask chaos --beat` adds freezes and outages.

mod classes;
mod deploys;
mod entries;
mod hosted;
mod instances;
mod operation;
mod rust;
mod setups;

use std::process::Command;

use celeriac_testkit::{Process, Signal, eventually};
use serde_json::Value;

use crate::project::{DEADLINE, Program, Project};

const APP: &str = include_str!("apps/periodic.py");
const LEADING: &str = "beat: Leading";
const STANDING_BY: &str = "beat: Standing by";

/// A project, and the code that makes its schedule.
struct Site {
    project: Project,
    schedule: String,
}

impl Site {
    fn on_redis(schedule: &str) -> Self {
        Site { project: Project::on_redis(APP), schedule: schedule.to_owned() }
    }

    fn on_rabbitmq(schedule: &str) -> Self {
        Site { project: Project::on_rabbitmq(APP), schedule: schedule.to_owned() }
    }

    fn on_sqlite(schedule: &str) -> Self {
        let mut site = Site::on_redis(schedule);
        site.project.broker =
            format!("sqla+sqlite:///{}", site.project.dir.path().join("broker.db").display());
        site
    }

    fn command(&self, program: Program, line: &str) -> Command {
        let words: Vec<_> = ["-A", "proj"].into_iter().chain(line.split(' ')).collect();
        let mut command = self.project.command(program, &words);
        command.env("SCHEDULE", &self.schedule);
        command
    }

    /// Starts `beat`, and waits for a line.
    fn beat(&self, line: &str) -> Process {
        start(&self.command(Program::Celeriac, "beat -l info"), line)
    }

    fn python(&self, code: &str) -> String {
        let script = format!("from proj import *\n{code}");
        output(self.project.any_command("python").args(["-c", &script]).env("SCHEDULE", &self.schedule))
    }

    /// Takes the messages from the queue. Returns the first argument and the id of each.
    fn drain(&self) -> Vec<(String, String)> {
        let code =
            "print(json.dumps([(message.decode()[0][0], message.headers['id']) for message in drain()]))";
        serde_json::from_str(&self.python(code)).unwrap()
    }

    /// `schedule WORDS`, which must succeed, with the broker in place of the app: that starts no Python.
    fn schedule(&self, words: &[&str]) -> String {
        output(&self.project.command(Program::Celeriac, &[&["schedule"], words].concat()))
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

fn start(command: &Command, line: &str) -> Process {
    let process = Process::start(command);
    process.wait_for_line(line, DEADLINE);
    process
}

fn stop(process: &Process) {
    process.signal(Signal::TERM);
    assert_eq!(process.wait(DEADLINE).code(), Some(0), "{}", process.log());
}

/// Runs `beat` until it has sent what is due at its start. Celery's does not end reliably while it sends.
fn send_what_is_due(site: &Site, program: Program, options: &str, last: &str) {
    let line = if program == Program::Celery { "beat: Waking up in" } else { last };
    let beat = start(&site.command(program, &format!("beat -l debug {options}")), line);
    stop(&beat);
    assert!(!beat.log().contains("ERROR") && !beat.log().contains("cannot send"), "{}", beat.log());
}

fn output(command: &Command) -> String {
    let process = Process::start(command);
    assert!(process.wait(DEADLINE).success(), "{}", process.log());
    process.stdout().trim_end().to_owned()
}

fn count(messages: &[(String, String)], name: &str) -> u64 {
    messages.iter().filter(|(argument, _)| argument == name).count() as u64
}
