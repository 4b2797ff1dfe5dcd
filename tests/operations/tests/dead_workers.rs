//! Every task ends, also when its worker dies or its result store is away.

mod doubts;
mod evidence;
mod locks;
mod lost_acks;
mod other_runs;
mod poison;
mod preset;
mod publisher;
mod repeats;
mod store;
mod verdicts;
mod waits;
mod young;

use std::time::Duration;

use celeriac_testkit::{Process, Proxy, eventually};

use crate::project::{DEADLINE, Program, Project};

const APP: &str = include_str!("apps/dead_workers.py");

/// Only with confirms can a first run on RabbitMQ make a second one needless.
fn confirming(confirms: bool) -> String {
    format!(
        "{APP}\napp.conf.broker_transport_options = {{'confirm_publish': {}}}",
        if confirms { "True" } else { "False" }
    )
}

/// The app on each broker that can recover tasks, with its results in Redis.
fn on_each_broker(test: impl Fn(Project) + Sync) {
    let mut sqlite = Project::on_redis(APP);
    sqlite.broker = format!("sqla+sqlite:///{}", sqlite.dir.path().join("broker.db").display());
    on_each([Project::on_rabbitmq(APP), Project::on_redis(APP), Project::on_postgres(APP), sqlite], test);
}

fn on_each_server(test: impl Fn(Project) + Sync) {
    on_each([Project::on_rabbitmq(APP), Project::on_redis(APP), Project::on_postgres(APP)], test);
}

fn on_each(projects: impl IntoIterator<Item = Project>, test: impl Fn(Project) + Sync) {
    std::thread::scope(|scope| {
        for project in projects {
            scope.spawn(|| test(project));
        }
    });
}

impl Project {
    fn outcome(&self, id: &str) -> String {
        self.in_app(&format!("print(outcome({id:?}))"))
    }

    /// All workers have one name, which must not matter.
    fn twin(&self, concurrency: &str) -> Process {
        self.worker(
            Program::Celeriac,
            &["-c", concurrency, "-n", "twin@box", "--without-mingle", "-l", "debug"],
        )
    }

    /// Starts a worker that reaches the broker through a proxy.
    fn twin_behind_proxy(&mut self, concurrency: &str) -> (Process, Proxy) {
        let (through, proxy) = crate::project::behind_proxy(&self.broker, std::time::Duration::ZERO);
        let direct = std::mem::replace(&mut self.broker, through);
        let worker = self.twin(concurrency);
        self.broker = direct;
        (worker, proxy)
    }
}

/// Waits until a worker that logs at the level `debug` has written so many records.
fn wait_for_records(worker: &Process, count: usize) {
    eventually(DEADLINE, "its records", || {
        (worker.log().matches("is recorded").count() >= count).then_some(())
    });
}

/// Lets time pass in which nothing must happen.
fn watch_for(seconds: u64) {
    std::thread::sleep(Duration::from_secs(seconds));
}
