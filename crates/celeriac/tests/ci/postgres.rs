//! Chords of both languages, with their results in PostgreSQL. The queue `python` is that of a Celery worker.

use std::time::Duration;

use celeriac::workflow::{chain, chord, group};
use celeriac::{App, ResultError, TaskError};
use celeriac_testkit::{CeleryWorker, PYAPP, Python, postgres, redis, workspace_root};

const DEADLINE: Duration = Duration::from_secs(120);
const CALLER: &str = "
from celery import chord
from postgres_app import add, total

header = lambda: [add.s(1, 2), add.s(3, 4).set(queue='python'), add.s(5, 6) | add.s(7)]
results = [chord(header(), total.s().set(queue=queue)).delay() for queue in ('celery', 'python')]
print([result.get(timeout=100, interval=0.05) for result in results])
";

#[celeriac::task(name = "add")]
async fn add(x: i64, y: i64) -> i64 {
    x + y
}

#[celeriac::task(name = "total")]
async fn total(numbers: Vec<i64>) -> i64 {
    numbers.iter().sum()
}

#[celeriac::task(name = "fail")]
async fn fail(x: i64) -> Result<i64, TaskError> {
    Err(TaskError::new("ValueError", x.to_string()))
}

async fn chords_work(backend: String) {
    let broker = redis().fresh_url();
    let path = format!("{PYAPP}:{}", workspace_root().join("python").display());
    let env = [("BROKER", &*broker), ("BACKEND", &*backend), ("PYTHONPATH", &*path)];
    let options = ["--queues=python", "--pool=solo", "--without-mingle", "--without-gossip"];
    let _python = CeleryWorker::start(PYAPP, "postgres_app", &options, &env);
    let builder = App::builder("test").broker(&broker).result_backend(&backend);
    let app = builder.task(add).task(total).task(fail).build().unwrap();
    tokio::spawn(app.worker().run());

    let mut results = Vec::new();
    for queue in ["celery", "python"] {
        let header = group![
            add::new(1, 2).ignore_result(true),
            add::new(3, 4).queue("python"),
            add::new(5, 6).then(add::s(7).queue("python")),
            chord([add::new(0, 1).queue("python"), add::new(0, 1)], total::s()),
        ];
        results.push(app.start(chain![header, total::s().queue(queue)]).await.unwrap());
    }
    let failing = chord([fail::new(1).then(add::s(1)), add::new(0, 1).then(add::s(1))], total::s());
    let failing = app.start(failing).await.unwrap();
    assert_eq!(tokio::task::block_in_place(|| Python::find().run(CALLER, &[], &env)), "[28, 28]\n");
    for result in results {
        assert_eq!(result.get_timeout(DEADLINE).await, Ok(30));
    }
    let error = failing.get_timeout(DEADLINE).await.unwrap_err();
    assert!(
        matches!(&error, ResultError::Task { exception, .. } if exception.kind == "ChordError"),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chords_count_in_the_own_schema() {
    chords_work(postgres().url(&postgres().fresh_database())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chords_count_in_djangos_tables() {
    chords_work(format!("django-db+{}", postgres().url(&postgres().fresh_django_database()))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chords_are_unlocked_in_celerys_tables() {
    chords_work(format!("db+{}", postgres().url(&postgres().fresh_database()))).await;
}
