//! The id of an order is the id of its tasks, and workers are replaced meanwhile. Every task must run.

use std::fs;

use celeriac_testkit::{Process, Python, Signal, Vhost, eventually, rabbitmq, redis};

use crate::command_line::python::APP;
use crate::project::{DEADLINE, Program, Project, end};

const ORDER: &str = "3f0c6a52-7d1e-4b7a-9c35-0d6f1e2a8b41";

const TASKS: &str = include_str!("../../scripts/python_same_id_tasks.py");

struct Shop {
    project: Project,
    broker: String,
}

impl Shop {
    fn new(broker: String) -> Self {
        Shop { project: Project::without_servers(&format!("{APP}{TASKS}")), broker }
    }

    fn worker(&self, name: &str, more: &[&str]) -> Process {
        let args = ["-A", "proj", "worker", "-l", "info", "--without-mingle", "-n", name];
        let worker = Process::start(
            self.project.command(Program::Celeriac, &[&args, more].concat()).env("BROKER", &self.broker),
        );
        worker.wait_for_line(" ready.", DEADLINE);
        worker
    }

    fn client(&self, code: &str) {
        let mut client = Python::find().command();
        client.args(["-c", &format!("from proj import *\n{code}")]).env("BROKER", &self.broker);
        let done = client.current_dir(self.project.dir.path()).output().unwrap();
        assert!(done.status.success(), "{done:?}");
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.project.dir.path().join(name)).unwrap_or_default()
    }

    fn wait_for(&self, runs: &str) {
        eventually(DEADLINE, runs, || (self.read("ran").trim() == runs).then_some(()));
    }

    /// Starts a worker that holds `release` and does not run it, because `stay` takes its only process.
    fn worker_that_holds_release(&self) -> Process {
        self.client(&format!("stay.delay()\nrelease.apply_async(task_id='{ORDER}')"));
        let worker = self.worker("old@test", &["-c", "1", "--prefetch-multiplier", "4"]);
        worker.wait_for_line(&format!("proj.release[{ORDER}] received"), DEADLINE);
        eventually(DEADLINE, "the start of stay", || (self.read("stays") == "yes").then_some(()));
        worker
    }
}

fn stop(worker: &Process) {
    assert_eq!(end(worker, &[Signal::TERM]), Some(0), "{}", worker.log());
}

/// `release` comes back from the old worker while `book` runs, or after the worker of `book` was restarted.
fn both_tasks_run(broker: String, is_restarted: bool) {
    let shop = Shop::new(broker);
    let old = shop.worker_that_holds_release();
    let options = ["-c", "2", "-Q", "celery,booking", "--statedb", "state"];
    let mut new = shop.worker("new@test", &options);
    shop.client(&format!("book.apply_async(task_id='{ORDER}', queue='booking')"));
    shop.wait_for("book");
    if is_restarted {
        shop.project.dir.write("go", "");
        stop(&new);
        new = shop.worker("new@test", &options);
    }
    old.signal(Signal::TERM);
    old.wait_for_line("Returning 1 task", DEADLINE);
    shop.project.dir.write("leave", "");
    shop.wait_for("book release");
    shop.project.dir.write("go", "");
    stop(&new);
    assert!(
        old.wait(DEADLINE).success() && !old.log().contains(&format!("{ORDER}] succeeded")),
        "{}",
        old.log()
    );
}

#[test]
fn both_tasks_run_in_a_deploy() {
    let vhost = Vhost::new(rabbitmq());
    both_tasks_run(vhost.url(), false);
    both_tasks_run(redis().fresh_url(), false);
}

#[test]
fn a_task_that_is_requeued_and_replayed_runs_each_time() {
    let vhost = Vhost::new(rabbitmq());
    let shop = Shop::new(vhost.url());
    let worker = shop.worker("w1@test", &["-c", "2", "--statedb", "state"]);
    shop.client("replay()");
    shop.wait_for("flaky flaky flaky");
    stop(&worker);
}

#[test]
fn the_journal_has_only_tasks_that_have_ended() {
    for pool in ["prefork", "threads"] {
        let vhost = Vhost::new(rabbitmq());
        let shop = Shop::new(vhost.url());
        let worker = shop.worker("w1@test", &["-P", pool, "-c", "1", "--statedb", "state"]);
        shop.client("stay.delay()");
        eventually(DEADLINE, "its start", || (shop.read("stays") == "yes").then_some(()));
        let file = "state.celeriac.acknowledged";
        assert_eq!(shop.read(file), "", "{pool}");
        shop.project.dir.write("leave", "");
        eventually(DEADLINE, "its line", || (shop.read(file).lines().count() == 1).then_some(()));
        stop(&worker);
        assert_eq!(shop.read(file), "", "the broker has the acknowledgement");
    }
}

mod ci {
    use super::*;

    #[test]
    fn both_tasks_run_over_a_restart() {
        let vhost = Vhost::new(rabbitmq());
        both_tasks_run(vhost.url(), true);
    }
}
