//! Workflows that Rust programs build, on the broker in memory.

use std::time::Duration;

use celeriac::testing::TestApp;
use celeriac::workflow::{Workflow, chain, chord, group, signature};
use celeriac::{App, AppBuilder, ResultError, State, Task, TaskError, Value};
use celeriac_testkit::TempDir;
use celeriac_worker::Replacement;

#[celeriac::task(name = "add")]
async fn add(x: i64, y: i64) -> i64 {
    x + y
}

#[celeriac::task(name = "sum")]
async fn sum(terms: Vec<i64>) -> i64 {
    terms.iter().sum()
}

#[celeriac::task(name = "echo")]
async fn echo(value: Value) -> Value {
    value
}

#[celeriac::task(name = "fail")]
async fn fail(_: Task, x: i64) -> Result<i64, TaskError> {
    Err(TaskError::new("ValueError", x.to_string()))
}

#[celeriac::task(name = "report")]
async fn report(id: String, label: i64) -> String {
    format!("{label} {id}")
}

/// Adds all numbers up to `n` by replacing itself.
#[celeriac::task(name = "triangle")]
fn triangle(task: Task, n: i64) -> anyhow::Result<i64> {
    match n {
        ..0 => task.replace(fail::new(n).then(add::s(1))),
        0 => Ok(0),
        1 => task.replace(add::new(0, 1)),
        _ => task.replace(chord([triangle::new(n - 1), add::new(0, n)], sum::s())),
    }
}

#[derive(Debug, thiserror::Error)]
#[error(transparent)]
struct OwnError(#[from] celeriac::Replaced);

#[celeriac::task(name = "spread")]
async fn spread(task: Task, n: i64) -> Result<Vec<i64>, OwnError> {
    task.replace(group((0..n).map(|i| add::new(i, i))).queue("other"))
}

fn builder() -> AppBuilder {
    App::builder("test").task(add).task(sum).task(echo).task(fail).task(report).task(triangle).task(spread)
}

async fn app() -> TestApp {
    let app = TestApp::new(builder()).unwrap().with_worker_for(["other"]);
    app.start_worker().await;
    app
}

/// With the paused clock, a workflow that hangs times out at once.
const TIMEOUT: Duration = Duration::from_secs(3600);

macro_rules! get {
    ($app:expr, $workflow:expr) => {
        $app.start($workflow).await.unwrap().get_timeout(TIMEOUT).await
    };
}

macro_rules! join {
    ($app:expr, $workflow:expr) => {
        $app.start($workflow).await.unwrap().join_timeout(TIMEOUT).await
    };
}

fn count(app: &TestApp, task: &str) -> usize {
    app.sent().iter().filter(|sent| sent.task == task).count()
}

#[tokio::test(start_paused = true)]
async fn results_have_the_shape_of_their_types() {
    let app = app().await;
    let pair = || group([add::s(1), add::s(2)]);
    let one = || add::new(0, 1);
    assert_eq!(get!(app, chain![one(), add::s(1), add::new(5, 5), signature::<i64>("add").arg(&1)]), Ok(11));
    assert_eq!(join!(app, one().then(pair())), Ok(vec![2, 3]));
    assert_eq!(
        join!(app, group([one().then(pair()), add::new(5, 5).then(pair())])),
        Ok(vec![vec![2, 3], vec![11, 12]])
    );
    assert_eq!(join!(app, one().then(group([pair(), pair()]))), Ok(vec![2, 3, 2, 3]));
    assert_eq!(
        join!(app, chain![one(), pair(), group![sum::s(), one(), sum::s().then(add::s(1))]]),
        Ok(vec![5, 1, 6])
    );
    assert_eq!(get!(app, chain![one(), pair(), group([sum::s(), sum::s()]), sum::s()]), Ok(10));
    assert_eq!(
        get!(app, chord(group([chord([one(), one()], sum::s()), one().then(add::s(1))]), sum::s())),
        Ok(4)
    );
    // Celery would take a group of one for its member.
    assert_eq!(get!(app, chain![one(), group([add::s(1)]), sum::s()]), Ok(2));
    assert_eq!(join!(app, group([one().then(group([add::s(1)]))])), Ok(vec![vec![2]]));
    let none = || group((0..0).map(|i| add::new(i, i)));
    assert_eq!((join!(app, none()), join!(app, one().then(none()))), (Ok(vec![]), Ok(vec![])));
    assert_eq!(get!(app, chain![one(), none(), sum::s(), add::s(1)]), Ok(1));
    assert!(matches!(join!(app, fail::new(1).then(none())), Err(ResultError::Task { .. })));
    let mixed = group([one().untyped(), report::new("a".to_owned(), 1).untyped()]).untyped();
    assert_eq!(get!(app, mixed.returning::<(i64, String)>()), Ok((1, "1 a".to_owned())));
}

/// Also a client that has only the id of the last step learns of a failure.
#[tokio::test(start_paused = true)]
async fn a_failure_reaches_the_end_and_calls_the_error_callback_once() {
    let (bad, good) = (|| fail::new(7), || add::new(1, 1));
    let deep = chain![chord([bad().then(add::s(1))], sum::s()), add::s(1)];
    for (workflow, kind) in [
        (chain![good(), fail::s(), add::s(1)], "ValueError"),
        (chain![bad(), group([add::s(1), add::s(2)]), sum::s(), add::s(1)], "ValueError"),
        (chain![group([bad(), bad(), good()]), sum::s(), add::s(1)], "ChordError"),
        (chain![group![deep, good()], sum::s(), add::s(1)], "ChordError"),
        (chord([chord([bad()], sum::s())], sum::s()), "ChordError"),
        (chord([chord([good()], fail::new(1))], sum::s()), "ChordError"),
        (chain![bad().ignore_result(true), add::s(1)], "ValueError"),
        (chain![triangle::new(-1), add::s(1)], "ValueError"),
        // No worker could read the messages of the innermost chords.
        (chain![triangle::new(70), add::s(1)], "ChordError"),
        (chain![group([triangle::new(-1), good()]), sum::s()], "ChordError"),
    ] {
        let app = app().await;
        let result =
            app.start(workflow.on_error(report::s(1)).on_error(echo::new(Value::Null))).await.unwrap();
        app.run_until_idle().await;
        for result in [app.result(result.id()), result] {
            let error = result.get_timeout(TIMEOUT).await.unwrap_err();
            assert!(
                matches!(&error, ResultError::Task { exception, .. } if exception.kind == kind),
                "{error}"
            );
        }
        app.assert_sent(echo::new(Value::Null));
        assert_eq!(count(&app, "report"), 1, "{kind}");
    }
}

/// Celery's worker calls each copy that it meets, so one more than Celery's client makes is one more call.
#[test]
fn an_error_callback_is_copied_to_the_chords_that_celery_copies_it_to() {
    let inner = || chord([add::new(1, 1)], sum::s());
    let copies = |outer: Workflow<i64>| {
        let steps = Replacement::<i64>::into_steps(outer.on_error(report::s(1))).unwrap();
        format!("{steps:?}").matches("\"report\"").count() - 1
    };
    assert_eq!(copies(chord([inner()], sum::s())), 1);
    assert_eq!(copies(chord(group![inner(), add::new(1, 1)], sum::s())), 1);
    assert_eq!(copies(group![inner(), add::new(1, 1)].then(sum::s())), 1);
    assert_eq!(copies(chord(group![group([inner()]), add::new(1, 1)], sum::s())), 0);
}

#[tokio::test(start_paused = true)]
async fn a_step_that_never_runs_ends_its_chord() {
    let app = app().await;
    let expired = signature::<i64>("add").expires_at(chrono::DateTime::UNIX_EPOCH).countdown(Duration::ZERO);
    for (first, kind) in [(signature::<i64>("unknown"), "NotRegistered"), (expired, "TaskRevokedError")] {
        let error = get!(app, chord([first.then(add::s(1))], sum::s())).unwrap_err().to_string();
        assert!(error.starts_with("ChordError") && error.contains(kind), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_replacement_takes_the_place_of_its_task() {
    let app = app().await;
    assert_eq!(get!(app, chain![add::new(2, 2), triangle::s(), add::s(100)]), Ok(110));
    assert_eq!(get!(app, chord([triangle::new(3), triangle::new(1)], sum::s())), Ok(7));
    assert_eq!(get!(app, triangle::new(50)), Ok(1275));
    assert_eq!(get!(app, spread::new(0)), Ok(vec![]));
    let result = app.send(spread::new(3).link(echo::s())).await.unwrap();
    assert_eq!(result.get_timeout(TIMEOUT).await, Ok(vec![0, 2, 4]));
    app.assert_sent(echo::new(celeriac::to_value(&[0, 2, 4]).unwrap()));
    let last = app.sent().into_iter().rfind(|sent| sent.id == result.id()).unwrap();
    assert_eq!((&*last.task, last.queue.as_deref()), ("celery.accumulate", Some("other")));
}

#[tokio::test(start_paused = true)]
async fn a_group_is_streamed_as_it_finishes_and_can_be_revoked() {
    let app = app().await;
    let after = |seconds| Duration::from_secs(seconds);
    let members = group![
        add::new(0, 0).countdown(after(30)),
        fail::new(1).countdown(after(10)),
        add::new(1, 1).countdown(after(20)),
        add::new(2, 2).countdown(after(1000)).then(add::s(9)),
    ];
    let results = app.start(members).await.unwrap();
    let mut finished = results.stream();
    for expected in [(1, None), (2, Some(2)), (0, Some(0))] {
        assert_eq!(finished.next().await.map(|(position, outcome)| (position, outcome.ok())), Some(expected));
    }
    results.revoke(&app).await.unwrap();
    assert!(matches!(finished.next().await, Some((3, Err(ResultError::Revoked(_))))));
    assert!(finished.next().await.is_none());
    app.run_until_idle().await;
    assert_eq!((count(&app, "add"), results.results()[0].state().await), (3, Ok(State::Success)));
}

#[tokio::test]
async fn a_store_that_cannot_count_refuses_a_chord_before_anything_is_sent() {
    for (store, reason) in [("rpc://", "the rpc result store cannot count"), ("", "result")] {
        let app =
            builder().broker(format!("memory://refused-{store}")).result_backend(store).build().unwrap();
        let error = app.start(chain![add::new(1, 1), group([add::s(1)]), sum::s()]).await.unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
        let waiting = app.transport().connect().await.unwrap().queue_len("celery").await;
        assert!(!matches!(waiting, Ok(1..)), "{waiting:?}");
    }
}

#[tokio::test]
async fn chains_groups_and_replacements_answer_by_rpc() {
    let app = builder().broker("memory://workflow-rpc").result_backend("rpc://").build().unwrap();
    tokio::spawn(app.worker().run());
    assert_eq!(
        join!(app, chain![triangle::new(1), add::s(1), group([add::s(1), add::s(2)])]),
        Ok(vec![3, 4])
    );
    assert!(matches!(get!(app, chain![fail::new(1), add::s(1)]), Err(ResultError::Task { .. })));
}

/// Each worker has connections of its own, like a process.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chords_finish_in_one_sqlite_file() {
    let folder = TempDir::new();
    let url = format!("sqlite:{}", folder.path().join("all.db").display());
    let app = || builder().broker(&url).result_backend(&url).build().unwrap();
    for name in ["a@test", "b@test"] {
        let app = app();
        tokio::spawn(
            app.worker_with(celeriac::Settings { hostname: name.to_owned(), ..app.settings().clone() }).run(),
        );
    }
    let inner = |i| chord((0..20).map(move |j| add::new(i, j)), sum::s());
    let result = app().start(chord((0..20).map(inner), echo::s())).await.unwrap();
    let expected: Vec<i64> = (0..20).map(|i| 20 * i + 190).collect();
    assert_eq!(
        result.get_timeout(Duration::from_secs(120)).await.unwrap(),
        celeriac::to_value(&expected).unwrap()
    );
}
