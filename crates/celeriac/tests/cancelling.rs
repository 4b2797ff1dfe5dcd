//! Workflows that are revoked by their ids alone.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use celeriac::extract::State;
use celeriac::testing::TestApp;
use celeriac::workflow::{chain, chord, group};
use celeriac::{App, State as TaskState};

const MINUTE: Duration = Duration::from_secs(60);

/// The steps that have started.
type Ran = Arc<Mutex<Vec<String>>>;

#[celeriac::task]
async fn step(State(ran): State<Ran>, name: String) {
    ran.lock().unwrap().push(name);
    tokio::time::sleep(MINUTE).await;
}

fn call(name: &str) -> celeriac::TaskCall<()> {
    step::new(name.to_owned())
}

async fn start() -> (TestApp, Ran) {
    let ran = Ran::default();
    let builder = App::builder("test").state(ran.clone()).task(step);
    let app = TestApp::new(builder.config(|config| config.worker_concurrency = Some(4))).unwrap();
    app.start_worker().await;
    (app, ran)
}

async fn revoke_soon(app: &TestApp, id: &str) -> TaskState {
    tokio::time::sleep(MINUTE / 2).await;
    app.revoke(id).await.unwrap();
    tokio::time::sleep(MINUTE * 20).await;
    app.result::<()>(id).state().await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn no_later_step_of_a_chain_runs() {
    let (app, ran) = start().await;
    let flow = app.start(chain![call("first"), call("second"), call("last")]).await.unwrap();
    app.start(chain![call("other"), call("its last")]).await.unwrap();
    assert_eq!(revoke_soon(&app, flow.id()).await, TaskState::Revoked);
    ran.lock().unwrap().sort();
    assert_eq!(*ran.lock().unwrap(), ["first", "its last", "other"]);
}

#[tokio::test(start_paused = true)]
async fn nested_chords_end_as_revoked_and_call_no_errback() {
    let (app, ran) = start().await;
    let inner = chord([call("scheduled").countdown(MINUTE * 5)], call("inner body"));
    let flow = chain![group![call("running"), inner], call("body"), call("last")].on_error(call("errback"));
    let flow = app.start(flow).await.unwrap();
    assert_eq!(revoke_soon(&app, flow.id()).await, TaskState::Revoked);
    assert_eq!(*ran.lock().unwrap(), ["running"]);
}

#[tokio::test(start_paused = true)]
async fn a_group_is_revoked_by_its_id() {
    let (app, ran) = start().await;
    let flow = app.start(chain![call("first"), group![call("one"), call("other")]]).await.unwrap();
    revoke_soon(&app, flow.id()).await;
    assert_eq!(*ran.lock().unwrap(), ["first"]);
    assert_eq!(flow.results()[1].state().await.unwrap(), TaskState::Revoked);
}

#[tokio::test(start_paused = true)]
async fn one_revoked_part_still_fails_its_chord() {
    let (app, _) = start().await;
    let flow =
        app.start(chord([call("part").task_id("part").countdown(MINUTE)], call("body"))).await.unwrap();
    revoke_soon(&app, "part").await;
    assert_eq!(flow.state().await.unwrap(), TaskState::Failure);
}
