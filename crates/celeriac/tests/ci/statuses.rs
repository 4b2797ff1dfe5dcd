//! What a caller learns of a task where the broker and the results share a PostgreSQL URL, and checkpoints there.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use celeriac::extract::State;
use celeriac::{App, AsyncResult, Task, TaskError, TaskStatus, Value};
use celeriac_testkit::{eventually, postgres};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

const DEADLINE: Duration = Duration::from_secs(120);

/// Returns the attempt that has made its step, and the one that has ended.
#[celeriac::task(name = "export", bind, resumable, default_retry_delay = 0)]
async fn export(task: Task, State(gate): State<Arc<Notify>>, _customer: u32) -> Result<[u32; 2], TaskError> {
    let first = task.step("open", async { Ok::<_, Infallible>(task.retries()) }).await??;
    if task.retries() == 0 {
        return Err(task.retry());
    }
    gate.notified().await;
    Ok([first, task.retries()])
}

async fn until<T>(result: &AsyncResult<T>, status: TaskStatus) {
    let poll = async {
        while result.status().await != Ok(status) {
            sleep(Duration::from_millis(10)).await;
        }
    };
    assert!(timeout(DEADLINE, poll).await.is_ok(), "it is never {status}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resumable_task_shows_each_status() {
    let (database, gate) = (postgres().fresh_database(), Arc::new(Notify::new()));
    let url = postgres().url(&database);
    let app = App::builder("test")
        .broker(&url)
        .result_backend(&url)
        .task(export)
        .state(gate.clone())
        .build()
        .unwrap();
    let later = app.send(export::new(7).countdown(Duration::from_hours(1))).await.unwrap();
    let result = app.send(export::new(42)).await.unwrap();
    assert_eq!(app.result::<Value>("unknown").status().await, Ok(TaskStatus::Unknown));
    assert_eq!(later.status().await, Ok(TaskStatus::Scheduled));
    assert_eq!(result.status().await, Ok(TaskStatus::Waiting));

    tokio::spawn(app.worker().run());
    until(&result, TaskStatus::Running).await;
    gate.notify_one();
    assert_eq!(result.get_timeout(DEADLINE).await, Ok([0, 1]));
    until(&result, TaskStatus::Succeeded).await;
    let checkpoints =
        || postgres().sql(&database, "SELECT id FROM celeriac.result WHERE id LIKE '%.checkpoint'");
    eventually(DEADLINE, "its checkpoint is gone", || checkpoints().is_empty().then_some(()));
    let row =
        "SELECT name, queue, args, retries, worker LIKE '%@%' FROM celeriac.task WHERE status = 'succeeded'";
    assert_eq!(postgres().sql(&database, row), "export|celery|[42]|1|t");
}
