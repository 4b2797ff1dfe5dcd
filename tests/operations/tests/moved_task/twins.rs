//! A moved task keeps the calls, values, options and recovery of its twin in Python.

use celeriac::types::Decimal;
use celeriac::{App, Task, TaskError, Value};
use celeriac_testkit::{Signal, example_bin};
use tokio::runtime::Runtime;

use super::export;
use crate::project::{DEADLINE, Program, Project, start, stop};

const APP: &str = include_str!("../apps/twins.py");

type Outcome = Result<i64, String>;

#[celeriac::task(name = "half.moved")]
fn half(value: i64) -> Outcome {
    if value % 2 == 0 { Ok(value / 2) } else { Err("odd".to_owned()) }
}

#[celeriac::task(name = "echo.moved")]
async fn echo(value: Vec<Value>) -> Vec<Value> {
    value
}

#[celeriac::task(name = "parse.moved")]
async fn parse(value: String) -> Decimal {
    Decimal(value)
}

#[celeriac::task(name = "fail.moved")]
async fn fail(task: Task) -> Result<(), TaskError> {
    Err(TaskError::new("proj.Overdrawn", format!("after {} retries", task.retries())))
}

#[celeriac::task(name = "fail_often.moved", max_retries = 3, retry_if = |_| true)]
async fn fail_often(task: Task) -> Result<(), TaskError> {
    fail::run(task).await
}

#[celeriac::task(name = "hang.moved")]
async fn hang() {
    std::future::pending().await
}

#[celeriac::task(name = "once.moved")]
async fn once() {}

#[test]
fn a_python_worker_ends_the_tasks_of_a_dead_rust_worker() {
    for project in [Project::on_rabbitmq(APP), Project::on_redis(APP)] {
        export(&project);
        let mut command = project.any_command(example_bin("hello"));
        command.args("--config celeriac.json worker -l debug -Q rust -n rust@test".split(' '));
        let rust = start(command.env_remove("CELERY_RESULT_BACKEND"), " ready.");
        rust.wait_for_line("tasks.flaky: its own max_retries applies, and the Python task has 5", DEADLINE);
        let python = project.worker(Program::Celeriac, &["-c", "1"]);
        project.in_app("chord([sleep.s(1000), same.s(1)], same.s().on_error(errback.s())).delay()");
        rust.wait_for_line("is recorded", DEADLINE);
        rust.signal(Signal::KILL);
        assert_eq!(project.in_app("print(noted(ERRBACK))"), "ChordError");
        stop(&python);
    }
}

#[test]
fn threads_beyond_their_time_limit_come_to_keep_their_slots() {
    let project = Project::on_redis(APP);
    let rust = project.worker(Program::Hello, &["-c", "1", "--time-limit", "0.1"]);
    project.in_app("for _ in range(3): app.send_task('tasks.block', [1000])");
    rust.wait_for_line("runs on, so its slot waits", DEADLINE);
    stop(&rust);
    assert_eq!(rust.log().matches("Hard time limit").count(), 2, "{}", rust.log());
}

#[test]
fn callers_need_no_change() {
    let project = Project::on_redis(APP);
    export(&project);
    let app = App::builder("moved").config_file(project.folder.join("celeriac.json")).unwrap();
    let app = app.task(half).task(echo).task(parse).task(fail).task(fail_often).task(hang).task(once);
    let (app, runtime) = (app.build().unwrap(), Runtime::new().unwrap());
    let mut settings = app.settings().clone();
    (settings.consume_from, settings.exclude_queues) = (vec!["rust".to_owned()], Vec::new());
    runtime.spawn(app.worker_with(settings).run());
    let python = project.worker(Program::Celeriac, &["-c", "1", "-n", "python@test", "--without-mingle"]);
    project.in_app("check_foreign(), check_maps(), check_options(), check_values()");
    stop(&python);
    runtime.shutdown_background();
}
