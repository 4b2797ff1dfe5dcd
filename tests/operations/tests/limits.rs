//! Limits for the whole cluster.

mod brokers;
mod defaults;
mod faults;
mod moves;
mod one_database;
mod operation;
mod tasks;
mod unique;

use celeriac_testkit::{Process, eventually, redis};
use serde_json::Value;

use crate::project::{DEADLINE, Program, Project, output};

const APP: &str = include_str!("apps/limited.py");
const URL: &str = "CELERIAC_LIMITS_URL";

fn on_rabbitmq() -> Project {
    Project::on_rabbitmq(APP).with(URL, redis().fresh_url())
}

/// The store is an SQLite file.
fn on_redis() -> Project {
    Project::on_redis(APP).with(URL, "sqlite:limits.db")
}

/// The store is in the broker's database.
fn on_postgres() -> Project {
    let project = Project::on_postgres(APP);
    let url = project.broker.clone();
    project.with(URL, url)
}

/// Runs a test on each broker and each store at once.
fn on_each(test: impl Fn(Project) + Sync) {
    std::thread::scope(|scope| {
        for project in [on_rabbitmq(), on_redis(), on_postgres()] {
            scope.spawn(|| test(project));
        }
    });
}

impl Project {
    fn limited_worker(&self, name: &str, concurrency: &str) -> Process {
        self.worker(Program::Celeriac, &["-n", &format!("{name}@h"), "-c", concurrency, "--without-mingle"])
    }

    /// The labels of the tasks that have started, once there are so many.
    fn started(&self, count: usize) -> String {
        self.wait_for_notes("started", count).join(" ")
    }

    /// Waits until a page has all these texts.
    fn wait_for_page(&self, address: &str, path: &str, texts: &[&str]) {
        let get = format!(
            "from urllib.request import *
opener = OpenerDirector()
opener.add_handler(HTTPHandler())
print(opener.open('http://{address}{path}').read().decode())"
        );
        eventually(DEADLINE, path, || {
            Some(self.python(&get)).filter(|page| texts.iter().all(|text| page.contains(text)))
        });
    }

    /// The JSON of `celeriac limits`.
    fn keys(&self, words: &str) -> Value {
        let mut command = self.command(Program::Celeriac, &["limits", "--json"]);
        serde_json::from_str(&output(command.args(words.split_whitespace()))).unwrap()
    }

    /// Waits until the store has these numbers of running and of waiting tasks.
    fn wait_for_store(&self, running: u64, waiting: u64) {
        eventually(DEADLINE, &format!("{running} running and {waiting} waiting"), || {
            // The command gives up on a store that stalls for seconds.
            let keys =
                serde_json::from_str::<Value>(&self.run(Program::Celeriac, &["limits", "--json"]).stdout);
            keys.ok().filter(|keys| keys["running"] == running && keys["waiting"] == waiting)
        });
    }
}
