//! Where calls and the steps of workflows go.

use celeriac::testing::TestApp;
use celeriac::workflow::{chain, group};
use celeriac::{App, Route, TaskCall};

#[celeriac::task(name = "math.double")]
async fn double(x: i64) -> i64 {
    2 * x
}

#[celeriac::task(name = "math.count", queue = "own")]
async fn count(terms: Vec<i64>) -> usize {
    terms.len()
}

#[tokio::test]
async fn nothing_of_a_routed_workflow_goes_to_the_default_queue() {
    let builder = App::builder("routes").task(double).task(count).route(Route::new("math.*").queue("math"));
    let app = TestApp::new(builder).unwrap();
    let steps = chain![double::new(1), group![double::s(), double::s()], group![count::s(), count::s()]];
    let counts = app.start(steps).await.unwrap();
    app.send(TaskCall::<usize>::new("math.count").arg(&[1])).await.unwrap();
    app.run_until_idle().await;
    assert_eq!(counts.join().await.unwrap(), [2, 2]);
    let sent = app.sent();
    assert!(sent.iter().any(|sent| sent.task == "celery.accumulate"));
    for sent in sent {
        let queue = if sent.task == "math.count" { "own" } else { "math" };
        assert_eq!(sent.queue.as_deref(), Some(queue), "{}", sent.task);
    }
}
