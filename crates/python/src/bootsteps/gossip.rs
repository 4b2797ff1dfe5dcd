//! What `consumer.gossip` knows of the cluster (`python/celeriac/steps/gossip.py`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use celeriac_cluster::state::Worker as Member;
use celeriac_protocol::{Map, Value};
use celeriac_worker::{Consumer, Worker};
use tokio::sync::mpsc;

use crate::host::MainProcess;

/// How many changes of the cluster may wait for the main process.
const QUEUE_SIZE: usize = 10_000;

/// Passes won elections to the app, and changes of the cluster once the app has asked for them.
pub(super) fn relay(worker: Worker, main: &Arc<MainProcess>) -> Worker {
    let is_wanted = Arc::<AtomicBool>::default();
    let wanted = is_wanted.clone();
    main.on_call("follow_gossip", move |_| {
        wanted.store(true, Ordering::Relaxed);
        Ok(Value::Null)
    });
    let (queue, mut changes) = mpsc::channel(QUEUE_SIZE);
    let relayed = main.clone();
    tokio::spawn(async move {
        while let Some(change) = changes.recv().await {
            let _ = relayed.steps("gossip", &change).await; // the main process logs what fails in a handler
        }
    });
    let [join, leave, lost] = ["node_join", "node_leave", "node_lost"].map(|change| {
        let (queue, is_wanted) = (queue.clone(), is_wanted.clone());
        move |member: &Member| {
            let arguments = || Map::from_iter([("change", change.into()), ("member", fields(member))]);
            if is_wanted.load(Ordering::Relaxed) && queue.try_send(arguments()).is_err() {
                tracing::warn!("The app's bootsteps are too slow and missed a cluster change: {change}");
            }
        }
    });
    let main = main.clone();
    worker.on_node_join(join).on_node_leave(leave).on_node_lost(lost).on_any_elected(move |topic, action| {
        // The request is queued at once, so that it comes before the end of the main process.
        drop(main.steps("elected", &Map::from_iter([("topic", topic.into()), ("action", action)])));
    })
}

/// Makes this worker a candidate in an election, for the app's call of `gossip.election`.
pub(super) fn stand(consumer: &Consumer, arguments: &Map) -> Result<(), String> {
    let text =
        |name| arguments.get(name).and_then(Value::as_str).ok_or(format!("the {name} is not a string"));
    let action = arguments.get("action").cloned().unwrap_or_default();
    if !consumer.settings().gossip {
        return Err("gossip is disabled on this worker".to_owned());
    }
    let stands =
        consumer.cluster().election_when_connected(text("id")?.into(), text("topic")?.into(), action);
    if stands { Ok(()) } else { Err("too many elections are pending".to_owned()) }
}

pub(super) fn list(members: &[Member]) -> Value {
    Value::List(members.iter().map(fields).collect())
}

/// Another worker, as the arguments of `celery.events.state.Worker`.
fn fields(member: &Member) -> Value {
    let numbers = |numbers: &[f64]| Value::List(numbers.iter().copied().map(Value::Float).collect());
    Map::from_iter([
        ("hostname", Value::from(&*member.hostname)),
        ("pid", member.pid.into()),
        ("freq", member.freq.into()),
        ("heartbeats", numbers(&member.heartbeats)),
        ("clock", member.clock.into()),
        ("active", member.active.into()),
        ("processed", member.processed.into()),
        ("loadavg", member.loadavg.map(|load| numbers(&load)).into()),
        ("sw_ident", member.sw_ident.as_deref().into()),
        ("sw_ver", member.sw_ver.as_deref().into()),
        ("sw_sys", member.sw_sys.as_deref().into()),
    ])
    .into()
}
