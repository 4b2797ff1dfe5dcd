//! Generated values take every way through a worker and a scheduler, and arrive as with Celery's.
//! `CELERIAC_TEST_SEED` chooses other values.

use std::collections::BTreeMap;
use std::process::Command;

use celeriac_testkit::{Moto, Process, Pubsub, cargo_bin, redis};

use crate::project::{DEADLINE, Program, Project};

const APP: &str = include_str!("apps/values.py");
/// The ways on every broker, and those that Celery has only on a broker with broadcasts.
const TASKS: &str = "task compressed delayed retried protocol_1 hybrid odd_headers scheduled";
const CLUSTER: &str = "command event election inspected revoked conf";
/// On these ways, Celery is slow or has no such feature. The task must get what it gets from Celery at first.
const COPIES: &str = "requeued crashed kept";

/// For each way, what has arrived in each place.
type Arrived = BTreeMap<String, BTreeMap<String, String>>;

fn play(project: &Project, program: Program, ways: &str, configure: &impl Fn(&mut Command)) -> Arrived {
    project.dir.write("generated.py", include_str!("apps/generated.py"));
    let start = |command: &mut Command| {
        configure(command.env("WAYS", ways).env("PROGRAM", cargo_bin("celeriac")));
        Process::start(command)
    };
    let run = |line: &str| start(project.command(program, &["-A", "proj"]).args(line.split(' ')));
    let options = match ways.contains("scheduled") {
        true => "--without-mingle -B",
        false => "--without-mingle",
    };
    let worker = run(&format!("worker -l info -c 1 {options}"));
    worker.wait_for_line(" ready.", DEADLINE);
    let _beat = ways.contains("own_scheduler").then(|| run("beat -S proj:OwnScheduler"));
    let client = start(project.any_command("python").args(["-c", "import proj; proj.main()"]));
    assert!(client.wait(DEADLINE).success(), "{program:?}: {}{}", client.log(), worker.log());
    serde_json::from_str(&client.stdout()).unwrap()
}

fn compare(project: impl Fn() -> Project, ways: &[&str], configure: impl Fn(&mut Command)) {
    let ways = ways.join(" ");
    let theirs = play(&project(), Program::Celery, &ways.replace(COPIES, ""), &configure);
    let ours = play(&project(), Program::Celeriac, &ways, &configure);
    for way in ways.split(' ') {
        let expected = theirs.get(way).unwrap_or_else(|| &theirs["task"]);
        assert!(!expected.is_empty() && ours[way].len() == expected.len(), "{way}: {:?}", ours[way]);
        for (place, value) in expected {
            assert_eq!(ours[way].get(place), Some(value), "{way}: {place}");
        }
    }
}

fn on(broker: impl Fn(&Project) -> String) -> Project {
    let mut project = Project::on_redis(APP);
    project.broker = broker(&project);
    project
}

#[test]
fn on_redis() {
    compare(|| Project::on_redis(APP), &[TASKS, COPIES, CLUSTER], |_| ());
}

#[test]
fn on_rabbitmq() {
    compare(|| Project::on_rabbitmq(APP), &[TASKS, COPIES, CLUSTER], |_| ());
}

#[test]
fn with_pickle_and_a_scheduler_class_of_the_app() {
    let ways = ["own_scheduler command event election"];
    compare(|| Project::on_redis(APP), &ways, |command| _ = command.env("SERIALIZER", "pickle"));
}

#[test]
fn on_sqlite() {
    let file = |project: &Project| format!("sqla+sqlite:///{}/broker.db", project.dir.path().display());
    compare(|| on(file), &[TASKS, COPIES], |_| ());
}

#[test]
fn on_sqs() {
    let (moto, control) = (Moto::start(), redis().fresh_url());
    compare(
        || on(|_| moto.url()),
        &[TASKS, COPIES],
        |command| {
            command.envs(moto.env()).env("CELERIAC_CONTROL_URL", &control);
        },
    );
}

#[test]
fn on_pubsub() {
    let Some(emulator) = Pubsub::shared() else { return };
    let control = redis().fresh_url();
    compare(
        || on(|_| emulator.fresh_url()),
        &[TASKS, COPIES],
        |command| {
            command.envs(Pubsub::env(emulator.port())).env("CELERIAC_CONTROL_URL", &control);
        },
    );
}
