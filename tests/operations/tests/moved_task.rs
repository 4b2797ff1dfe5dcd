//! Tasks of a Python app that have moved to a Rust program.

mod seeded;
mod twins;

use celeriac::extract::State;
use celeriac::{App, Task, TaskCall, TaskError, TaskMeta, Value};
use celeriac_testkit::{Process, example_bin, free_port, postgres, redis, workspace_root};
use serde_json::json;
use tokio::runtime::{Handle, Runtime};

use crate::project::{Ended, Program, Project, output, start, stop};

#[celeriac::task(name = "rs.inc")]
async fn inc(x: i64) -> i64 {
    x + 1
}

#[celeriac::task(name = "pinned", queue = "rust")]
async fn pinned(x: i64) -> i64 {
    x + 1
}

#[celeriac::task(name = "rs.sum")]
async fn sum(terms: Vec<i64>) -> i64 {
    terms.iter().sum()
}

#[celeriac::task(name = "rs.fail")]
async fn fail(_order: i64) -> Result<(), TaskError> {
    Err(TaskError::new("OutOfStock", "no good"))
}

#[celeriac::task(name = "rs.replace")]
async fn replace(task: Task) -> Result<Value, TaskError> {
    task.replace(TaskCall::new("py.stamps").arg(&0))
}

#[celeriac::task(name = "rs.spin")]
fn spin(task: Task, State(app): State<App>) {
    task.blocking_update_state("PROGRESS", &json!({"done": 1})).unwrap();
    while !task.is_terminated() {
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
    task.blocking_update_state("PROGRESS", &json!({"done": 2})).unwrap();
    let note = TaskMeta::success("spin", "terminated");
    Handle::current().block_on(app.result_store().store(&note, None)).unwrap();
}

fn export(project: &Project) -> Ended {
    let ended = project.run(Program::Celeriac, &["-A", project.app, "export-config"]);
    assert_eq!(ended.code, Some(0), "{ended:?}");
    ended
}

fn check(project: &Project) -> Ended {
    project.run(Program::Celeriac, &["-A", project.app, "export-config", "--check"])
}

/// A copy of the guide's project, and the name of its database.
fn catalog(mut project: Project) -> (Project, String) {
    let database = postgres().fresh_django_database();
    let url = postgres().url(&database);
    let (user, password) = url.split(['/', '@']).nth(2).unwrap().split_once(':').unwrap();
    (project.app, project.backend) = ("catalog", String::new());
    let project = project
        .with("PGHOST", "127.0.0.1")
        .with("PGPORT", postgres().port().to_string())
        .with("PGDATABASE", &database)
        .with("PGUSER", user)
        .with("PGPASSWORD", password)
        .with("CELERIAC_RESULT_PASSWORD", password);
    output(project.any_command("cp").arg("-r").arg(workspace_root().join("examples/catalog/.")).arg("."));
    (project, database)
}

/// A part of a chord is delivered twice before the other one starts.
const TWICE: &str = "
import django
from catalog import app
django.setup()
from catalog.tasks import load, report
from django_celery_results.models import TaskResult
body = report.s()
result = body.freeze()
parts = [load.s(shelf, 1).set(task_id=f'part-{shelf}', group_id='twice', chord=body) for shelf in (1, 2)]
app.backend.apply_chord(('twice', [part.freeze() for part in parts]), body)
for _ in range(2):
    TaskResult.objects.all().delete()
    parts[0].delay().get(timeout=60, interval=0.02)
inspect = app.control.inspect(['python@test'], timeout=60)
assert any(not inspect.active()['python@test'] for _ in range(1000))
parts[1].delay()
assert result.get(timeout=60, interval=0.02) == 2
";

/// `tasks.add` is a task of the example `hello`.
const ROUTED: &str = "
import os
from celery import Celery
app = Celery('shop', broker=os.environ['ADDRESSES'], backend=os.environ['STORE'])
app.conf.broker_transport_options = {'global_keyprefix': 'shop:'}
app.conf.task_routes = {'tasks.add': os.environ['QUEUE']}
@app.task(name='send_mail', queue='mail')
def send_mail(): pass
";

#[test]
fn a_program_gets_passwords_from_the_environment_and_fails_over() {
    let (url, user) = (redis().fresh_url(), format!("user{}", free_port()));
    redis().cli(&["ACL", "SETUSER", &user, "on", ">s3c@ret", "~*", "&*", "+@all"]);
    let url = url.replace("//", &format!("//{user}:s3c%40ret@"));
    let addresses = format!("redis://{user}:s3c%40ret@127.0.0.1:{}/0;{url}", free_port());
    let project = Project::without_servers(ROUTED).with("ADDRESSES", addresses).with("STORE", &url);
    let project = project.with("QUEUE", "rust");
    let told = export(&project).stderr;
    let file = std::fs::read_to_string(project.folder.join("celeriac.json")).unwrap();
    assert!(!file.contains("s3c") && !told.contains("s3c"), "{file}{told}");
    assert!(told.contains("The program needs the variable CELERIAC_BROKER_PASSWORD"), "{told}");

    let hello = |words: &[&str]| {
        let mut command = project.any_command(example_bin("hello"));
        command
            .args(words)
            .env("CELERIAC_BROKER_PASSWORD", "s3c@ret")
            .env("CELERIAC_RESULT_PASSWORD", "s3c@ret");
        command
    };
    let mut without = hello(&["--config", "celeriac.json", "worker"]);
    let ended = Ended::from(without.env_remove("CELERIAC_RESULT_PASSWORD").output().unwrap());
    assert!(
        ended.code == Some(1) && ended.stderr.contains("CELERIAC_RESULT_PASSWORD is not set"),
        "{ended:?}"
    );

    let mut help = hello(&["worker", "--help"]);
    output(help.env("CELERIAC_CONFIG", "celeriac.json").env_remove("CELERIAC_RESULT_PASSWORD"));

    let worker: Process =
        start(hello(&["worker", "-l", "info"]).env("CELERIAC_CONFIG", "celeriac.json"), " ready.");
    let call = "app.conf.broker_url = os.environ['STORE']\nprint(app.send_task('tasks.add', [2, 3]).get(timeout=60))";
    assert_eq!(project.in_app(call), "5");
    stop(&worker);
}

#[test]
fn a_worker_leaves_the_queues_of_python_tasks_alone() {
    let url = redis().fresh_url();
    for (queue, told) in [
        ("celery", "tasks.add goes to the app's default queue"),
        ("mail", "tasks.add goes to the queue mail, as does the Python task send_mail"),
    ] {
        let project = Project::without_servers(ROUTED).with("ADDRESSES", &url).with("STORE", &url);
        let project = project.with("QUEUE", queue);
        export(&project);
        let mut hello = project.any_command(example_bin("hello"));
        let ended = Ended::from(hello.args(["--config", "celeriac.json", "worker"]).output().unwrap());
        assert!(ended.code == Some(2) && ended.stderr.contains(told), "{ended:?}");
    }
}

#[test]
fn another_address_gets_the_settings_but_not_the_parameters_of_the_exported_one() {
    let app = "import ssl\nfrom celery import Celery\n\
               app = Celery(broker='amqp://dev//', backend='redis+socket:///dev.sock?virtual_host=3')\n\
               app.conf.broker_use_ssl = {'cert_reqs': ssl.CERT_REQUIRED}";
    let project = Project::without_servers(app);
    export(&project);
    let builder = App::builder("moved").config_file(project.folder.join("celeriac.json")).unwrap();
    let app = builder.broker("amqp://live//").result_backend("redis://live/0").build().unwrap();
    let (broker, store) = (&app.config().broker_url, &app.config().result_backend);
    assert!(broker.starts_with("amqps://live//?") && broker.contains("ssl_cert_reqs=required"), "{broker}");
    assert!(!broker.contains("=dev") && !broker.contains("any.invalid"), "{broker}");
    assert_eq!(store, "redis://live/0");
}

#[test]
fn the_check_fails_for_a_missing_or_stale_file() {
    let url = redis().fresh_url();
    let project =
        Project::without_servers(ROUTED).with("ADDRESSES", &url).with("STORE", &url).with("QUEUE", "rust");
    assert!(check(&project).stderr.contains("cannot read celeriac.json"));
    export(&project);
    assert_eq!(check(&project).code, Some(0));
    let stale = check(&project.with("QUEUE", "other"));
    assert!(stale.code == Some(1) && stale.stderr.contains("differs in: queues, routes"), "{stale:?}");
}

#[test]
fn what_rust_lacks_is_named() {
    let app = "from celery import Celery\n\
               app = Celery(broker='redis://127.0.0.1:1', backend='cache+memory://', task_serializer='pickle')\n\
               app.conf.update(security_key='key.pem', task_routes={'a': {'queue': 'a', 'mandatory': True}})";
    let told = export(&Project::without_servers(app)).stderr;
    for name in
        ["result_backend", "task_serializer: pickle", "security_key", "task_routes: a: mandatory=True"]
    {
        assert!(told.contains(&format!("Not exported: {name}")), "{told}");
    }
}

#[test]
fn settings_that_would_hide_a_result_are_named() {
    let app = "from celery import Celery\n\
               from celery.backends.redis import RedisBackend\n\
               class Own(RedisBackend): pass\n\
               app = Celery(broker='redis://127.0.0.1:1', backend='proj:Own+redis://127.0.0.1:1')\n\
               app.conf.update(task_ignore_result=True, result_serializer='pickle', task_inherit_parent_priority=True)";
    let project = Project::without_servers(app);
    let (told, checked) = (export(&project).stderr, check(&project));
    assert!(checked.code == Some(1) && checked.stderr.contains("result_serializer"), "{checked:?}");
    for part in ["Own is Python code", "cannot read", "task_inherit_parent_priority"] {
        assert!(told.contains(part), "{part}: {told}");
    }
}

#[test]
fn the_options_of_sqlalchemy_reach_the_url() {
    let app = "from celery import Celery\n\
               app = Celery(broker='redis://127.0.0.1:1', backend='db+postgresql+psycopg://shop@127.0.0.1:1/shop')\n\
               app.conf.database_create_tables_at_setup = False\n\
               app.conf.database_engine_options = {'connect_args': {'sslmode': 'verify-full', 'hostaddr': '127.0.0.1'}}";
    let project = Project::without_servers(app);
    let told = export(&project).stderr;
    assert!(told.contains("Not exported: database_engine_options: hostaddr"), "{told}");
    let file = std::fs::read_to_string(project.folder.join("celeriac.json")).unwrap();
    assert!(file.contains("/shop?sslmode=verify-full"), "{file}");
}

/// The steps of `docs/guides/move-a-task.md`.
#[test]
fn a_task_of_a_django_project_moves_to_rust_and_back() {
    let (server, (project, database)) = (postgres(), catalog(Project::on_redis("")));
    let search = || {
        let found = output(project.any_command("python").args(["duplicates.py", "60"]));
        let workers = "WITH gone AS (DELETE FROM django_celery_results_taskresult RETURNING *) \
                       SELECT worker, count(*) FROM gone WHERE task_name LIKE '%similar' AND status = 'SUCCESS' GROUP BY 1";
        (
            found.split(' ').next().unwrap().parse::<u32>().unwrap(),
            server.sql(&database, workers).trim().to_owned(),
        )
    };
    let python = || project.worker(Program::Celeriac, &["-n", "python@test", "-c", "2", "--without-mingle"]);

    let worker = python();
    let (duplicates, ran) = search();
    assert!(duplicates > 0 && ran == "python@test|8", "{duplicates} {ran}");
    stop(&worker);

    let settings = std::fs::read_to_string(project.folder.join("catalog/settings.py")).unwrap();
    let route = r#"CELERY_TASK_ROUTES = {"catalog.tasks.similar": {"queue": "rust"}}"#;
    project.dir.write("catalog/settings.py", format!("{settings}{route}\n"));
    assert!(!export(&project).stderr.contains("Not exported"));
    let mut command = project.any_command(example_bin("catalog"));
    command.args("--config celeriac.json worker -l info -n rust@test".split(' '));
    let (rust, worker) = (start(&command, " ready."), python());
    assert_eq!(search(), (duplicates, "rust@test|8".to_owned()));

    stop(&rust);
    output(&project.line(Program::Celeriac, "control add_consumer rust -d python@test -t 60"));
    assert_eq!(search(), (duplicates, "python@test|8".to_owned()));
    project.python(TWICE);
    stop(&worker);

    project.dir.write("catalog/settings.py", settings);
    let worker = python();
    assert_eq!(search(), (duplicates, "python@test|8".to_owned()));
    stop(&worker);
}

#[test]
fn python_sees_no_difference() {
    let project = Project::on_rabbitmq(include_str!("apps/with_rust.py"));
    let told = export(&project).stderr;
    assert_eq!(told.matches("Not exported").count(), 1, "{told}");
    assert!(told.contains("Not exported: task_routes: the router by_customer is Python code"), "{told}");

    let app = App::builder("moved").config_file(project.folder.join("celeriac.json")).unwrap();
    let app =
        app.broker(&project.broker).task(inc).task(pinned).task(sum).task(fail).task(replace).task(spin);
    let app = app.build().unwrap();
    assert_eq!(app.settings().consumed(), ["rust"]);
    let runtime = Runtime::new().unwrap();
    runtime.spawn(app.worker().run());
    let python = project.worker(Program::Celeriac, &["-X", "rust", "--without-mingle"]);
    for check in ["routes", "errbacks", "stamps", "progress"] {
        project.in_app(&format!("check_{check}()"));
    }
    stop(&python);
    runtime.shutdown_background();
}

mod ci {
    use super::*;

    #[test]
    fn a_program_without_the_command_line_reads_the_variables() {
        let project = Project::without_servers("").with("CELERIAC_TASK_SERIALIZER", "pickle");
        let ended = Ended::from(project.any_command(example_bin("state")).output().unwrap());
        assert!(
            ended.code == Some(1) && ended.stderr.contains("pickle works only in Python apps"),
            "{ended:?}"
        );
    }
}
