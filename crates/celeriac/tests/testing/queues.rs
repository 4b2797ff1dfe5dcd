//! A `TestApp` does not pass calls that the app's real workers would not run.

use celeriac::extract::State;
use celeriac::testing::TestApp;
use celeriac::{App, AppBuilder, Queue, Route, SendError, TaskCall};

#[celeriac::task(name = "mail", queue = "mail")]
async fn mail() {}

#[celeriac::task(name = "order")]
async fn order(State(app): State<App>) -> Result<(), SendError> {
    app.send(mail::new()).await.map(drop)
}

fn builder() -> AppBuilder {
    App::builder("test")
        .task(mail)
        .task(order)
        .config(|config| config.task_queues = vec![Queue::new("celery")])
}

async fn run(app: TestApp, call: TaskCall<()>) {
    app.send(call).await.unwrap();
    app.run_until_idle().await;
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "mail was sent to the queue mail, which the app's workers do not consume")]
async fn a_queue_without_a_worker_fails_the_test() {
    let app = TestApp::new(builder()).unwrap();
    app.send(order::new()).await.unwrap();
    app.run_until_idle().await;
    std::mem::forget(app);
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = r#".with_worker_for(["mail"])"#)]
async fn a_test_that_only_awaits_results_fails_at_its_end() {
    let app = TestApp::new(builder()).unwrap();
    app.start_worker().await;
    app.send(mail::new()).await.unwrap().get().await.unwrap();
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "order was sent to the exchange celery with the routing key \"typo\"")]
async fn a_routing_key_without_a_queue_fails_the_test() {
    let app = TestApp::new(builder().route(Route::new("order").exchange("celery", "typo"))).unwrap();
    app.start_worker().await;
    run(app, order::new()).await;
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "mail is not registered, so the app's workers discard it from the queue celery")]
async fn a_task_that_is_not_registered_fails_the_test() {
    run(TestApp::new(App::builder("test")).unwrap(), mail::new().queue("celery")).await;
}

#[tokio::test(start_paused = true)]
async fn calls_pass_if_some_worker_gets_them() {
    let app = || TestApp::new(builder()).unwrap();
    let listed =
        builder().config(|config| config.task_queues = vec![Queue::new("celery"), Queue::new("mail")]);
    run(TestApp::new(listed).unwrap(), order::new()).await;
    run(app().with_worker_for(["mail"]), order::new()).await;
    run(app(), TaskCall::new("in_python").queue("python")).await;
    run(app().with_worker_for(["celery"]), TaskCall::new("in_python")).await;
    // This test runs nothing.
    app().send(mail::new()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_worker_consumes_the_queues_that_its_tasks_and_routes_name() {
    let builder = App::builder("test").task(mail).task(order).route(Route::new("order").queue("orders"));
    let app = builder.route(Route::new("in_python").queue("python")).broker("memory://named-queues");
    let app = app.result_backend("memory://named-queues").build().unwrap();
    assert_eq!(app.settings().consumed(), ["celery", "mail", "orders"]);
    let result = app.send(mail::new()).await.unwrap();
    tokio::select! {
        ended = app.worker().run() => panic!("{ended:?}"),
        done = result.get() => done.unwrap(),
    }
}
