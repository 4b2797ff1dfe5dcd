//! The remote control commands that the messenger passes to the main process, because only that has the Python app.

use std::sync::Arc;
use std::time::Duration;

use celeriac_protocol::{Map, Value};
use celeriac_python::host::{HostError, MainProcess};
use celeriac_python::report::Report;
use celeriac_worker::control::{Arguments, CommandError, call_builtin, without_secrets};
use celeriac_worker::{Consumer, Worker};

type Answer = Result<Value, CommandError>;

/// Adds the commands that the app itself has registered, and those of Celery that need its Python objects.
pub fn add_commands(mut worker: Worker, report: &Report, main: &Arc<MainProcess>) -> Worker {
    worker = worker.overtake_slow_commands();
    worker = add(worker, "report", main, |main, _, _| async move {
        main.control("report", &Map::new()).await.map(with_version).map_err(failed)
    });
    worker = add(worker, "stacks", main, |main, consumer, arguments| async move {
        celeriac_python::stacks::inspect(&main, &consumer, arguments).await
    });
    worker = add(worker, "conf", main, conf);
    if report.uses_celery_pool() {
        worker = add(worker, "time_limit", main, time_limit);
    }
    // The app's `inspect` commands change nothing, so other commands need not wait for them.
    let reading = report.controls.iter().filter(|(_, command)| command.inspects);
    let reading = reading.flat_map(|(name, command)| std::iter::once(name).chain(&command.alias));
    worker = worker.reading_commands(reading.cloned());
    let own = report.controls.iter().flat_map(|(name, command)| std::iter::once(name).chain(&command.alias));
    let restart = report.worker.pool_restarts.then_some("pool_restart");
    for name in own.map(String::as_str).chain(restart) {
        let method = name.to_owned();
        worker = add(worker, name, main, move |main, _, arguments| {
            let method = method.clone();
            async move { main.control(&method, &arguments).await.map_err(failed) }
        });
    }
    worker
}

/// Adds a command whose handler gets the main process too.
fn add<F: Future<Output = Answer> + Send + 'static>(
    worker: Worker,
    name: &str,
    main: &Arc<MainProcess>,
    handler: impl Fn(Arc<MainProcess>, Arc<Consumer>, Map) -> F + Send + Sync + 'static,
) -> Worker {
    let main = main.clone();
    worker.control_command(name, move |consumer: Arc<Consumer>, arguments: Arguments| {
        handler(main.clone(), consumer, arguments.rest())
    })
}

/// Changes a time limit in both processes, since a pool of Celery has its own copy. The reply is the messenger's.
async fn time_limit(main: Arc<MainProcess>, consumer: Arc<Consumer>, arguments: Map) -> Answer {
    let answer = call_builtin(&consumer, "time_limit", arguments.clone()).await?;
    main.control("time_limit", &arguments).await.map(|_| answer).map_err(failed)
}

/// Adds the app's own keys to the settings that the worker uses, unless the main process is blocked.
async fn conf(main: Arc<MainProcess>, consumer: Arc<Consumer>, arguments: Map) -> Answer {
    // If a task may block the main process, the reply must still arrive within the client's default timeout of 1 s.
    let max_wait = Duration::from_millis(if main.is_occupied() { 500 } else { 5000 });
    let in_use = call_builtin(&consumer, "conf", arguments.clone()).await?;
    match (tokio::time::timeout(max_wait, main.control("conf", &arguments)).await, in_use) {
        (Ok(Ok(Value::Map(all))), Value::Map(in_use)) => {
            Ok(Value::Map(without_secrets(&all).into_iter().chain(in_use).collect()))
        }
        (_, in_use) => {
            tracing::warn!("inspect conf lacks the app's own keys: the main process has not listed them");
            Ok(in_use)
        }
    }
}

fn failed(error: HostError) -> CommandError {
    CommandError::Other { kind: "RuntimeError", text: error.to_string() }
}

/// Adds the version of celeriac to the first line of Celery's report.
fn with_version(mut report: Value) -> Value {
    if let Value::Map(reply) = &mut report
        && let Some(text) = reply.get("ok").and_then(Value::as_str)
        && let Some((first, rest)) = text.trim_start().split_once('\n')
    {
        reply.insert("ok", format!("\n{first} celeriac:{}\n{rest}", env!("CARGO_PKG_VERSION")));
    }
    report
}
