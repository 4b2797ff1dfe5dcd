//! A worker inside a program: its shutdown, its health, and a broker of the program's own.

use std::sync::Arc;
use std::time::Duration;

use celeriac::broker::{self, MemoryTransport};
use celeriac::extract::State;
use celeriac::worker::Probe;
use celeriac::{App, Shutdown};
use tokio::sync::{Notify, oneshot};
use tokio::time::sleep;

#[celeriac::task(name = "slow")]
async fn slow(State(started): State<Arc<Notify>>) -> i64 {
    started.notify_one();
    sleep(Duration::from_secs(100)).await;
    1
}

#[tokio::test(start_paused = true)]
async fn a_worker_on_a_registered_broker_reports_its_health_and_ends_gracefully() {
    let (transport, started) = (MemoryTransport::new(), Arc::new(Notify::new()));
    broker::register("Own", {
        let transport = transport.clone();
        move |_| Ok(transport.clone())
    });
    let error = App::builder("test").broker("other://").build().unwrap_err();
    assert!(error.to_string().ends_with("memory://, own://"), "{error}");
    let builder = App::builder("test").broker("own://here").result_backend("memory://embedding");
    let app = builder.task(slow).state(started.clone()).build().unwrap();
    let (worker, (stop, stopped)) = (app.worker(), oneshot::channel::<()>());
    let health = worker.health();
    let ready = || health.check(Probe::Ready).map_err(|error| error.to_string());
    assert_eq!(ready(), Err("starting".to_owned()));

    let running = tokio::spawn(worker.run_until(stopped));
    let result = app.send(slow::new()).await.unwrap();
    started.notified().await;
    sleep(Duration::from_secs(10)).await;
    assert_eq!(ready(), Ok(()));
    let metrics = health.metrics().await;
    assert!(metrics.contains("celeriac_worker_ready 1") && metrics.contains(r#"task="slow""#), "{metrics}");

    transport.halt();
    sleep(Duration::from_secs(10)).await;
    assert!(ready().is_err() && health.check(Probe::Live).is_ok());
    transport.resume();
    sleep(Duration::from_secs(30)).await;
    assert_eq!(ready(), Ok(()));

    stop.send(()).unwrap();
    sleep(Duration::from_secs(1)).await;
    assert_eq!((ready(), result.ready().await), (Err("shutting down".to_owned()), Ok(false)));
    running.await.unwrap().unwrap();
    assert_eq!(result.state().await, Ok(celeriac::State::Success));
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_fails_ends_those_who_wait_for_its_shutdown() {
    MemoryTransport::named("embedding-down").halt();
    let builder = App::builder("test").broker("memory://embedding-down");
    let worker =
        builder.config(|config| config.broker_connection_max_retries = Some(1)).build().unwrap().worker();
    let shutdown = worker.shutdown_handle();
    let (ended, ()) =
        tokio::join!(worker.run_until(std::future::pending::<()>()), shutdown.reached(Shutdown::Warm));
    assert!(ended.is_err());
}

#[test]
fn with_tasks_apart_a_blocking_task_does_not_outlast_a_cold_shutdown() {
    #[celeriac::task(acks_late)]
    fn render(State(started): State<Arc<Notify>>, State(end): State<Arc<std::sync::Barrier>>) {
        started.notify_one();
        end.wait();
    }
    let (started, end) = (Arc::new(Notify::new()), Arc::new(std::sync::Barrier::new(2)));
    let builder = App::builder("test").broker("memory://embedding-blocking").task(render);
    let builder = builder.config(|config| config.worker_soft_shutdown_timeout = Duration::from_millis(10));
    let builder = builder.state(started.clone()).state(end.clone());
    let (ended, has_ended) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        // As in `#[tokio::main]`, the runtime is dropped at the end, and waits for its own blocking threads.
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let app = builder.build().unwrap();
            app.send(render::new()).await.unwrap();
            let worker = app.worker().tasks_apart();
            let shutdown = worker.shutdown_handle();
            tokio::spawn(async move {
                started.notified().await;
                shutdown.request(Shutdown::Cold);
            });
            worker.run().await.unwrap();
        });
        ended.send(()).unwrap();
    });
    has_ended.recv_timeout(Duration::from_secs(60)).unwrap();
    end.wait();
}
