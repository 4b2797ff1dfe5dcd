//! Tasks in both directions, on one queue and one Redis.

use celeriac::{App, Call, TaskCall};
use celeriac_testkit::{Signal, eventually};

use crate::project::{DEADLINE, Project, held_tasks, redis_cli};

/// The results of `tasks.echo` in a worker's log.
fn echoed(log: &str) -> Vec<u8> {
    log.lines()
        .filter(|line| line.contains("tasks.echo") && line.contains("succeeded"))
        .filter_map(|line| line.rsplit(": ").next()?.trim().parse().ok())
        .collect()
}

/// Python sends, and celeriac runs: results, errors, retries and priorities.
#[test]
fn python_sends_and_ours_runs() {
    let project = Project::on_redis("");
    let worker = project.ours("rs", &["-c", "1", "--prefetch-multiplier", "1", "task_acks_late=true"]);
    let script = r#"
assert app.send_task('tasks.add', (2, 3)).get(timeout=60) == 5
assert app.send_task('tasks.flaky', (2,)).get(timeout=60) == 2
assert app.send_task('tasks.echo', ('x' * 300_000,)).get(timeout=60) == 'x' * 300_000
assert app.send_task('tasks.add', (1, 1), countdown=0.5).get(timeout=60) == 2
try:
    app.send_task('tasks.fail', ('it broke',)).get(timeout=60)
except ValueError as error:
    assert str(error) == 'it broke', error
else:
    raise AssertionError('it did not fail')
hold = app.send_task('tasks.sleep', (600,))
while hold.id not in str(app.control.inspect(timeout=60, limit=1).active()):
    pass
order = [app.send_task('tasks.echo', (p,), priority=p) for p in (9, 6, 3, 0)]
app.control.revoke(hold.id, terminate=True)
print(*[result.get(timeout=60) for result in order])
"#;
    assert_eq!(project.client(script).trim(), "9 6 3 0");
    worker.signal(Signal::TERM);
    assert_eq!(worker.wait(DEADLINE).code(), Some(0), "{}", worker.log());
    let log = worker.log();
    // With kombu on Redis, the lowest number comes first.
    assert_eq!(echoed(&log), [0, 3, 6, 9], "{log}");
    for key in ["unacked", "unacked_index", "celery"] {
        assert_eq!(redis_cli(&project.broker, &["EXISTS", key]), "0", "{key}");
    }
    assert_eq!(redis_cli(&project.broker, &["ZCARD", "celeriac.owners"]), "0");
}

/// Both consume one queue. Every task runs once, and each worker runs some.
#[test]
fn both_share_a_queue() {
    let project = Project::on_redis("");
    let (ours, theirs) = (project.ours("rs", &[]), project.theirs("py", &[]));
    let script = "
results = [app.send_task('tasks.add', (n, n)) for n in range(300)]
assert [result.get(timeout=100) for result in results] == [2 * n for n in range(300)]
";
    project.client(script);
    let count = |log: String| {
        log.lines().filter(|line| line.contains("tasks.add") && line.contains("succeeded")).count()
    };
    eventually(DEADLINE, "all are told", || {
        let (ours, theirs) = (count(ours.log()), count(theirs.log()));
        (ours + theirs == 300 && ours > 0 && theirs > 0).then_some(())
    });
}

/// A worker takes a message only when it can run the task, not while all slots are busy with tasks that were
/// acknowledged early.
#[test]
fn without_prefetch_nothing_is_taken_ahead() {
    let project = Project::on_redis("");
    let busy = project.ours("busy", &["-c", "1", "--disable-prefetch"]);
    let ids = project.client(
        "print(*[app.send_task('tasks.' + name, (value,)).id for name, value in [('sleep', 20), ('echo', 1), ('echo', 2)]])",
    );
    let received = |log: String| log.matches("] received").count();
    eventually(DEADLINE, "it runs, and is acknowledged", || {
        (received(busy.log()) == 1 && held_tasks(&redis_cli(&project.broker, &["HVALS", "unacked"])) == 0)
            .then_some(())
    });
    assert_eq!(redis_cli(&project.broker, &["LLEN", "celery"]), "2");
    let free = project.ours("free", &["-c", "1", "--disable-prefetch"]);
    let script =
        format!("print([app.AsyncResult(id).get(timeout=60) for id in reversed('{}'.split())])", ids.trim());
    assert_eq!(project.client(&script).trim(), "[2, 1, 20.0]");
    assert_eq!((received(busy.log()), received(free.log())), (1, 2), "{}", busy.log());
    for worker in [busy, free] {
        worker.signal(Signal::TERM);
        assert_eq!(worker.wait(DEADLINE).code(), Some(0), "{}", worker.log());
    }
}

mod ci {
    use super::*;

    /// The urgent tasks are in the middle, so that neither the first queue nor the last may fill the prefetch count.
    #[test]
    fn a_worker_starts_with_the_urgent_tasks_of_all_its_queues() {
        let project = Project::on_redis("");
        project.client(
            "
for queue, priority, count in [('a', 9, 10), ('b', 0, 3), ('c', 9, 10)]:
    for _ in range(count):
        app.send_task('tasks.echo', (priority,), queue=queue, priority=priority)
",
        );
        let worker = project.ours("rs", &["-c", "1", "-Q", "a,b,c"]);
        let ran = eventually(DEADLINE, "all have run", || {
            Some(echoed(&worker.log())).filter(|ran| ran.len() == 23)
        });
        assert_eq!(ran, [[0; 3].as_slice(), &[9; 20]].concat(), "{}", worker.log());
    }

    /// celeriac sends, and Python runs.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn ours_sends_and_python_runs() {
        let project = Project::on_redis("");
        let worker = tokio::task::block_in_place(|| project.theirs("py", &[]));
        let app =
            App::builder("client").broker(&project.broker).result_backend(&project.backend).build().unwrap();
        for (x, y) in [(1, 2), (3, 4)] {
            let call =
                TaskCall::<i64>::from(Call::new("tasks.add", vec![i64::from(x).into(), i64::from(y).into()]));
            let sum = app.send(call).await.unwrap().get_timeout(DEADLINE).await.unwrap();
            assert_eq!(sum, i64::from(x + y));
        }
        let pong = app.control().timeout(DEADLINE).limit(1).inspect().ping().await.unwrap();
        assert!(format!("{pong:?}").contains("py@test"), "{pong:?}");
        app.close().await;
        tokio::task::block_in_place(|| worker.stop());
    }
}
