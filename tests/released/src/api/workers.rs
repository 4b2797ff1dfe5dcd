//! What a program adds to its workers: steps and commands, and what those reach (`worker`).

use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, Result, bail};
use celeriac::worker::{
    Arguments, BrokerError, Cluster, CommandError, Consumer, Counters, Dispatcher, GraphError, Handler,
    Include, Member, Step, async_trait,
};
use celeriac::{App, Map, Shutdown, Value, Worker};

use crate::running::{DEADLINE, Running};
use crate::tasks::{self, add};

const NODE: &str = "w1@released";

type Journal = Arc<Mutex<Vec<&'static str>>>;

pub async fn check() -> Result<()> {
    let journal = Journal::default();
    let own = journal.clone();
    let app = tasks::builder("workers").worker(move |worker| {
        worker
            .step(Recorder(own.clone()))
            .revoked(vec!["revoked".to_owned()])
            .control_command("describe", describe)
    });
    let app = app.build()?;
    let worker = Running::start(&app, NODE).await?;
    // A worker answers and runs tasks before its last step has started, and a shutdown ends its start.
    let has_started = || journal.lock().unwrap_or_else(PoisonError::into_inner).first().copied();
    celeriac_testkit::eventually(DEADLINE, "the start of the step", has_started);
    app.send(add::new(1, 2)).await?.get_timeout(DEADLINE).await?;
    commands(&app).await?;
    counters(&worker.counters);
    let shutdown = worker.shutdown.clone();
    worker.stop().await?;
    shutdown.reached(Shutdown::Warm).await;
    assert!(
        Shutdown::No < shutdown.current()
            && Shutdown::Warm < Shutdown::Cold
            && Shutdown::Cold < Shutdown::Now
    );
    assert_eq!(*journal.lock().unwrap_or_else(PoisonError::into_inner), ["start", "quiet", "stop"]);
    graphs(&app)?;
    errors();
    app.close().await;
    Ok(())
}

async fn commands(app: &App) -> Result<()> {
    let arguments = Map::from_iter([("x", Value::from(1)), ("y", Value::from(2))]);
    let control = app.control().destination([NODE]).reply().timeout(DEADLINE);
    let reply = control.broadcast("describe", arguments).await?.pop().context("a reply")?;
    let expected = Map::from_iter([
        ("hostname", Value::from(NODE)),
        ("x", 1.into()),
        ("rest", Map::from_iter([("y", Value::from(2))]).into()),
        ("others", Value::List(Vec::new())),
    ]);
    assert_eq!(reply.value, Value::Map(expected));
    let revoked = app.control().destination([NODE]).timeout(DEADLINE).inspect().revoked().await?;
    assert_eq!(revoked.get(NODE), Some(&Value::List(vec!["revoked".into()])));
    Ok(())
}

/// A command that uses all that a worker shows its steps and commands.
async fn describe(consumer: Arc<Consumer>, mut arguments: Arguments) -> Result<Value, CommandError> {
    let wrong = |what: &dyn std::fmt::Debug| CommandError::Value(format!("{what:?}"));
    consumer.connection().map_err(|error| wrong(&error))?;
    events(consumer.events()).await.map_err(|error| wrong(&error))?;
    let is_running = consumer.shutdown().current() == Shutdown::No && consumer.clock().value() > 0;
    if !is_running || consumer.settings().hostname != NODE || consumer.counters().received.value() == 0 {
        return Err(wrong(&consumer.settings()));
    }
    step(&consumer).await.map_err(|error| wrong(&error))?;
    consumer.chatter().to_value().as_map().ok_or_else(|| wrong(&"chatter"))?;
    Ok(Value::from(Map::from_iter([
        ("hostname", consumer.hostname().into()),
        ("x", arguments.take("x")),
        ("rest", arguments.rest().into()),
        ("others", others(consumer.cluster()).into()),
    ])))
}

/// Steps are called by the worker, but a program may do so, too.
async fn step(consumer: &Arc<Consumer>) -> Result<(), BrokerError> {
    let mut step = Recorder(Journal::default());
    assert_eq!((step.label(), step.requires()), ("Recorder", &["Events"][..]));
    assert_eq!((step.compatible_transports(), step.include(consumer)), (Some(&["memory"][..]), Include::Yes));
    step.start(consumer).await?;
    step.quiet().await;
    step.stop().await;
    Ok(())
}

async fn events(events: &Dispatcher) -> Result<(), BrokerError> {
    assert!(events.enable("custom") && events.sends("custom") && !events.wants_tasks());
    events.send("custom-greeting", Map::new());
    events.publish("custom-greeting", Map::new()).await?;
    assert!(events.disable("custom"));
    Ok(())
}

fn others(cluster: &Cluster) -> Vec<Value> {
    assert!(cluster.standing().is_some_and(|standing| standing.size <= 1));
    assert!(cluster.election("election-1".to_owned(), "nothing".to_owned(), Value::Null));
    cluster.members().iter().map(|member: &Member| Value::from(&*member.hostname)).collect()
}

fn counters(counters: &Counters) {
    let Counters {
        received,
        started,
        succeeded,
        failed,
        retried,
        expired,
        revoked,
        rejected,
        unregistered,
        invalid,
        invalid_control,
        invalid_events,
        ignored_cluster,
        cluster_dropped,
        events_dropped,
        ..
    } = counters;
    for counter in [received, started, succeeded] {
        assert_eq!(counter.value(), 1, "{counters:?}");
    }
    for counter in [failed, retried, expired, revoked, rejected, unregistered, invalid, invalid_control] {
        assert_eq!(counter.value(), 0, "{counters:?}");
    }
    for counter in [invalid_events, ignored_cluster, cluster_dropped, events_dropped] {
        assert_eq!(counter.value(), 0, "{counters:?}");
    }
    assert!(counters.iter().any(|(name, value)| (name, value) == ("received", 1)));
}

fn graphs(app: &App) -> Result<()> {
    let step = || Recorder(Journal::default());
    assert!(app.worker().graph()?.contains(r#""Recorder" -> "Events";"#));
    let Err(error) = app.worker().step(step()).graph() else { bail!("two steps of one name") };
    let name = match error {
        GraphError::Twice(label) | GraphError::Cycle(label) => label,
        GraphError::Unknown { step, required: _ } => step,
        _ => "another",
    };
    assert_eq!(name, "Recorder");
    let (transport, store, producer) = (app.transport(), app.result_store(), app.producer());
    let bare = Worker::new(
        transport.clone(),
        store.clone(),
        producer.clone(),
        app.registry().clone(),
        app.settings().clone(),
    );
    assert!(!bare.graph()?.contains("Recorder"));
    Ok(())
}

/// Every error of commands and brokers, as a program tells them apart.
fn errors() {
    let name = |error: &CommandError| match error {
        CommandError::Unknown(_) => "KeyError",
        CommandError::Argument(_) => "TypeError",
        CommandError::Value(_) => "ValueError",
        CommandError::Other { kind, text: _ } => kind,
        _ => "another",
    };
    let error = CommandError::Other { kind: "RuntimeError", text: "no luck".to_owned() };
    assert_eq!((name(&error), error.to_string().as_str()), ("RuntimeError", "RuntimeError('no luck')"));
    let name = |error: &BrokerError| match error {
        BrokerError::Connect { broker: _, reason: _ } => "connect",
        BrokerError::AccessRefused { broker: _, reason: _ } => "access refused",
        BrokerError::Lost(_) => "lost",
        BrokerError::Precondition(_) => "precondition",
        BrokerError::NotFound(_) => "not found",
        BrokerError::NotAccepted(_) => "not accepted",
        BrokerError::Unsupported { transport: _, what: _ } => "unsupported",
        BrokerError::Storage(_) => "storage",
        _ => "another",
    };
    let error = BrokerError::NotFound("the queue".to_owned());
    assert_eq!((name(&error), error.is_recoverable()), ("not found", false));
}

/// A step that writes down what is asked of it.
struct Recorder(Journal);

impl Recorder {
    fn record(&self, what: &'static str) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(what);
    }
}

#[async_trait]
impl Step for Recorder {
    fn label(&self) -> &'static str {
        "Recorder"
    }

    fn requires(&self) -> &'static [&'static str] {
        &["Events"]
    }

    fn compatible_transports(&self) -> Option<&'static [&'static str]> {
        Some(&["memory"])
    }

    fn include(&self, consumer: &Consumer) -> Include {
        assert_eq!(Include::when(true, "why not"), Include::Yes);
        assert_eq!(Include::when(false, "why not"), Include::No("why not".to_owned()));
        Include::when(consumer.hostname() == NODE, "it is for another worker")
    }

    async fn start(&mut self, _: &Arc<Consumer>) -> Result<(), BrokerError> {
        self.record("start");
        Ok(())
    }

    async fn quiet(&mut self) {
        self.record("quiet");
    }

    async fn stop(&mut self) {
        self.record("stop");
    }
}

/// Items whose arguments have types without a public name, which only celeriac's own command uses.
#[expect(dead_code, reason = "it is compiled, not run")]
fn unnamed(worker: Worker, handler: &dyn Handler, consumer: Arc<Consumer>) {
    let _ = Worker::observer;
    let _ = |events: &Dispatcher, facts: &_| events.task("task-custom", facts, |_| {});
    let _ = worker.executor(|_| unreachable!());
    drop(handler.call(consumer, Arguments::default()));
}
