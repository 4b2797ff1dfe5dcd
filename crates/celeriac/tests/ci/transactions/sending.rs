use std::error::Error;
use std::future::poll_fn;
use std::time::Duration;

use celeriac::extract::State;
use celeriac::workflow::{chain, chord, group};
use celeriac::{App, Queue, Task, TaskError, Transaction};
use celeriac_testkit::{PgBouncer, TempDir};
use tokio::sync::{Notify, mpsc};
use tokio_postgres::AsyncMessage;

use super::support::{Database, add, call, client, connect, soon, total};

#[tokio::test]
async fn a_task_exists_exactly_if_its_transaction_commits() {
    let database = Database::new();
    let (app, mut client) = (database.app(), database.client().await);
    // Only a future that is `Send` can be spawned.
    let caller = tokio::spawn(async move {
        let tx = client.transaction().await.unwrap();
        app.send_in(&tx, call("rolled-back")).await.unwrap();
        app.start_in(&tx, group([call("member"), call("other-member")])).await.unwrap();
        app.send(call("apart")).await.unwrap();
        tx.rollback().await.unwrap();

        let mut tx = client.transaction().await.unwrap();
        app.send_in(&tx, call("first")).await.unwrap();
        let savepoint = tx.savepoint("undone").await.unwrap();
        app.send_in(&savepoint, call("undone")).await.unwrap();
        savepoint.rollback().await.unwrap();
        let savepoint = tx.savepoint("released").await.unwrap();
        app.send_in(&savepoint, call("released")).await.unwrap();
        savepoint.commit().await.unwrap();
        tx.commit().await.unwrap();
    });
    caller.await.unwrap();
    assert_eq!(database.messages("task_id"), "apart first released");
}

#[tokio::test]
async fn workflows_run_after_the_commit() {
    // The first store counts the parts of a chord. The second needs a task that polls them.
    for (has_unlock, rows) in [(false, "7"), (true, "8")] {
        let database = Database::new();
        let results = if has_unlock { format!("db+{}", database.url()) } else { "memory://joined".into() };
        let app = database.builder().result_backend(results).build().unwrap();
        let mut client = database.client().await;
        let tx = client.transaction().await.unwrap();
        let chained = app.start_in(&tx, chain![add::new(1, 2), add::s(3)]).await.unwrap();
        let grouped = app.start_in(&tx, group((0..3).map(|x| add::new(x, x)))).await.unwrap();
        let summed = app.start_in(&tx, chord((0..3).map(|x| add::new(x, 1)), total::s())).await.unwrap();
        let count = || database.sql("SELECT count(*) FROM celeriac.message");
        assert_eq!(count(), "0");
        tx.commit().await.unwrap();
        assert_eq!(count(), rows);

        tokio::spawn(app.worker().run());
        assert_eq!(soon(chained.get()).await, Ok(6));
        assert_eq!(soon(grouped.join()).await, Ok(vec![0, 2, 4]));
        assert_eq!(soon(summed.get()).await, Ok(6));
    }
}

#[tokio::test]
async fn an_open_transaction_blocks_nobody_and_its_commit_notifies() {
    let database = Database::new();
    let (listener, mut connection) = connect(&database.url()).await;
    let (sender, mut payloads) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Some(Ok(AsyncMessage::Notification(one))) = poll_fn(|cx| connection.poll_message(cx)).await
        {
            let _ = sender.send(one.payload().to_owned());
        }
    });
    listener.batch_execute("LISTEN celeriac").await.unwrap();
    let queues = ["celery", "aborted", "open", "committed"].map(Queue::new).to_vec();
    let worker = database.builder().config(|config| config.task_queues = queues).build().unwrap();
    tokio::spawn(worker.worker().run());

    let (app, mut first, mut second) = (database.app(), database.client().await, database.client().await);
    let open = first.transaction().await.unwrap();
    let last = app.send_in(&open, add::new(3, 4).queue("open")).await.unwrap();
    app.send_in(&open, call("twice")).await.unwrap();
    assert_eq!(soon(soon(worker.send(call("twice"))).await.unwrap().get()).await, Ok(3));

    let tx = second.transaction().await.unwrap();
    soon(app.send_in(&tx, call("aborted").queue("aborted"))).await.unwrap();
    tx.rollback().await.unwrap();
    let tx = second.transaction().await.unwrap();
    let result = soon(app.send_in(&tx, add::new(2, 3).queue("committed"))).await.unwrap();
    tx.commit().await.unwrap();

    let first_woken = async {
        loop {
            let payload = payloads.recv().await.unwrap();
            if let Some((_, queue @ ("aborted" | "open" | "committed"))) = payload.split_once(' ') {
                return queue.to_owned();
            }
        }
    };
    assert_eq!(soon(first_woken).await, "committed");
    assert_eq!(soon(result.get()).await, Ok(5));
    open.commit().await.unwrap();
    assert_eq!(soon(last.get()).await, Ok(7));
}

#[celeriac::task]
async fn retried(task: Task, State(app): State<App>, url: String) -> Result<u32, TaskError> {
    if task.retries() > 0 {
        return Ok(task.retries());
    }
    let mut client = client(&url).await;
    let tx = client.transaction().await?;
    app.send_in(&tx, call("rolled-back").queue("unread")).await?;
    Err(task.retry_in(Duration::ZERO))
}

#[tokio::test]
async fn retries_and_events_do_not_join() {
    let database = Database::new();
    let app = database.builder().task(retried).config(|config| config.task_send_sent_event = true);
    let app = app.build().unwrap();
    app.send(call("declares").queue("other")).await.unwrap();
    database.sql("CALL celeriac.declare_queue('events', true, false, NULL, 0, NULL, NULL, false)");
    database.sql("CALL celeriac.bind('events', 'celeryev', 'task.sent')");

    tokio::spawn(app.worker().run());
    assert_eq!(soon(app.send(retried::new(database.url())).await.unwrap().get()).await, Ok(1));
    let about_it = "task_id = 'rolled-back' OR position('rolled-back' IN body) > 0";
    assert_eq!(database.sql(&format!("SELECT queue FROM celeriac.message WHERE {about_it}")), "events");
}

#[tokio::test]
async fn it_works_behind_a_pooler_and_with_several_urls() {
    let database = Database::new();
    let pooler = PgBouncer::start(database.server);
    let url = pooler.url(&database.name);
    let stopped =
        url.replace(&format!(":{}/", pooler.port()), &format!(":{}/", celeriac_testkit::free_port()));
    let app = database.builder().broker(format!("{stopped};{url}")).build().unwrap();
    let mut client = client(&url).await;
    for id in ["a", "b", "c", "d"] {
        let tx = client.transaction().await.unwrap();
        app.send_in(&tx, call(id)).await.unwrap();
        if id == "c" { tx.rollback().await } else { tx.commit().await }.unwrap();
    }
    assert_eq!(database.messages("task_id"), "a b d");
}

/// Starts the statement with this number, but never reads its answer.
struct Stalling<'a>(&'a tokio_postgres::Transaction<'a>, u32, &'a Notify);

impl Transaction for Stalling<'_> {
    async fn query(
        &mut self,
        sql: &str,
        text: &str,
        bytes: &[u8],
    ) -> Result<String, Box<dyn Error + Send + Sync>> {
        let answer = Transaction::query(&mut self.0, sql, text, bytes);
        if self.1 > 0 {
            self.1 -= 1;
            return answer.await;
        }
        futures_util::FutureExt::now_or_never(answer);
        self.2.notify_one();
        std::future::pending().await
    }
}

#[tokio::test]
async fn a_cancelled_call_leaves_all_of_its_tasks_or_none() {
    let database = Database::new();
    let (app, mut client) = (database.app(), database.client().await);
    for (statement, rows) in [(0, "0"), (1, "600")] {
        let (tx, stalled) = (client.transaction().await.unwrap(), Notify::new());
        tokio::select! {
            _ = app.start_in(Stalling(&tx, statement, &stalled), group((0..600).map(|x| add::new(x, x)))) => panic!(),
            () = stalled.notified() => tx.commit().await.unwrap(),
        }
        assert_eq!(database.sql("SELECT count(*) FROM celeriac.message"), rows);
    }
}

#[test]
fn the_exported_setting_of_django_is_accepted() {
    let folder = TempDir::new();
    let file = r#"{"version": 1, "url_options": {"celeriac_send_in_transaction": "true"}}"#;
    let builder = App::builder("shop").config_file(folder.write("celeriac.json", file)).unwrap();
    builder.broker("memory://").build().unwrap();
}
