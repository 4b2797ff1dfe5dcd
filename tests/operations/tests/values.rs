//! Generated values take every way through a worker and a scheduler, and arrive as with Celery's.
//! `CELERIAC_TEST_SEED` chooses other values.

mod large;

use std::collections::BTreeMap;
use std::process::Command;

use celeriac_testkit::{Moto, Process, Pubsub, cargo_bin, redis};

use crate::health::monitored::{Language, worker_command};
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
fn a_rust_task_passes_the_values_of_later_steps_on() {
    let project = Project::on_redis("import celery\napp = celery.Celery()");
    project.dir.write("generated.py", include_str!("apps/generated.py"));
    let _worker = Process::start(&worker_command(&project, Language::Rust, &[]));
    project.python(
        r#"
from generated import JSON, Box, generate, shown
from kombu.utils.json import dumps, loads
from proj import app

values = generate(JSON)
chain = app.signature("tasks.add", (1, 2)) | app.signature("later", kwargs=values, queue="later")
chain.stamp(tenant=Box(5))
chain.delay()
message = app.connection().SimpleQueue("later").get(timeout=100)
args, kwargs, _ = message.payload
assert args == [3], args
for name, value in loads(dumps(values)).items():
    assert shown(kwargs[name]) == shown(value), (kwargs[name], value)
assert message.headers["stamped_headers"] == ["tenant"], message.headers
assert message.headers["stamps"] == {"tenant": Box(5)}, message.headers
"#,
    );
}

#[test]
fn a_task_survives_the_process_that_decompresses_it() {
    let project = Project::on_redis(
        r#"
import os, celery, kombu.compression

def decompress(data):
    if not os.path.exists("died"):
        os.mkdir("died")
        os._exit(1)
    return data[::-1]

kombu.compression.register(lambda data: data[::-1], decompress, "application/x-reversed")
app = celery.Celery()

@app.task(compression="application/x-reversed")
def double(x):
    return 2 * x
"#,
    );
    let worker = project.worker(Program::Celeriac, &["-c", "1", "--without-mingle"]);
    assert_eq!(project.python("import proj; print(proj.double.delay(4).get(100))"), "8");
    worker.wait_for_line("the message is requeued", DEADLINE);
}

#[test]
fn the_result_of_a_task_whose_id_is_a_uuid_is_stored_under_its_text() {
    let project = Project::on_redis(
        r#"
import celery
app = celery.Celery()

@app.task(name="abs", bind=True)
def task(self, x):
    self.update_state(state="PROGRESS")
    return abs(x)
"#,
    );
    let _worker = project.worker(Program::Celeriac, &["-c", "1", "--without-mingle"]);
    let script = r#"
import uuid
from proj import app

for argument in (-3, "text"):
    task_id = uuid.uuid4()
    with app.producer_or_acquire() as producer:
        app.amqp.send_task_message(producer, "abs", app.amqp.as_task_v2(task_id, "abs", [argument]))
    print(app.AsyncResult(str(task_id)).get(100, propagate=False))
"#;
    assert_eq!(project.python(script), "3\nbad operand type for abs(): 'str'");
}

mod ci {
    use super::*;

    #[test]
    fn on_rabbitmq() {
        compare(|| Project::on_rabbitmq(APP), &[TASKS, COPIES, CLUSTER], |_| ());
    }
}

mod clouds {
    use super::*;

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
        let Some(emulator) = celeriac_testkit::pubsub() else { return };
        let control = redis().fresh_url();
        compare(
            || on(|_| emulator.fresh_url()),
            &[TASKS, COPIES],
            |command| {
                command.envs(Pubsub::env(emulator.port())).env("CELERIAC_CONTROL_URL", &control);
            },
        );
    }
}
