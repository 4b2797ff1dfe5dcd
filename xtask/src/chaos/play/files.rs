//! Writes the app of a deployment, and what it reads.

use std::collections::BTreeSet;

use celeriac_testkit::{TempDir, rabbitmq_root, workspace_root};
use serde_json::{Value, json};

use crate::chaos::plan::{Call, Deployment, EXPIRES, Handoff, Kept, RETRY_AFTER, TIME_LIMIT};

pub fn write(deployment: &Deployment, files: &TempDir) {
    let calls: Vec<_> = deployment.calls.iter().map(|call| describe(deployment, call)).collect();
    let expires = deployment.calls.iter().any(|call| call.expires)
        || deployment.policy.iter().any(|policy| policy.get("message-ttl").is_some());
    let numbers = |has: fn(&Call) -> bool| {
        Vec::from_iter((0..calls.len()).filter(|call| has(&deployment.calls[*call])))
    };
    let plan = json!({
        "tasks": calls.iter().map(|call| call["task"].as_str()).collect::<BTreeSet<_>>(),
        "queues": (0..deployment.queues).map(queue_name).collect::<Value>(),
        "has_quorum_queues": deployment.has_quorum_queues,
        "delivery_limit": deployment.delivery_limit,
        "has_exclusive_queues": deployment.has_quorum_queues || rabbitmq_root().is_some(),
        "fleeting_queue": deployment.fleeting_queue.map(queue_name),
        "confirms": deployment.confirms,
        "has_policy": deployment.policy.is_some(),
        "has_census": deployment.has_census(),
        "queues_countdowns": deployment.queues_countdowns,
        "workers": deployment.workers.iter().filter(|worker| !worker.joins).count(),
        "expiry": if expires { EXPIRES } else { 0.0 },
        "settings": deployment.settings,
        "padding": deployment.padding,
        "retry_after": RETRY_AFTER,
        "visibility_timeout": deployment.visibility_timeout,
        "locking": numbers(|call| call.locks),
        "refusing": numbers(|call| call.refuses),
        "failing": numbers(|call| call.handoff == Handoff::Errback),
        "sticking": numbers(|call| call.sticks),
        "package": workspace_root().join("python"),
    });
    files.write("app.py", include_str!("../app.py"));
    files.write("client.py", include_str!("../client.py"));
    files.write("plan.json", plan.to_string());
    files.write("calls.json", Value::from(calls).to_string());
    files.write("notes", "");
    files.write("clock", "+0");
    for (number, step) in deployment.steps.iter().enumerate() {
        let jobs: Value =
            step.jobs.iter().map(|job| json!([job.is_chord, job.calls.start, job.calls.end])).collect();
        files.write(&format!("jobs-{number}.json"), jobs.to_string());
    }
}

pub fn queue_name(queue: usize) -> String {
    if queue == 0 { "celery".to_owned() } else { format!("q{queue}") }
}

/// The number of the result store of a queue's app.
pub fn store_of(deployment: &Deployment, queue: usize) -> u8 {
    (deployment.second_app == Some(queue)).into()
}

fn describe(deployment: &Deployment, call: &Call) -> Value {
    let limit = call.limit.map(|limit| format!(".{limit:?}").to_lowercase()).unwrap_or_default();
    let kind = format!(
        "{}{limit}",
        if call.items > 0 {
            "resumable"
        } else if call.is_late {
            "late"
        } else {
            "early"
        }
    );
    let (queue, suffix) =
        (queue_name(call.queue), if call.result == Kept::Ignored { ".ignored" } else { "" });
    // A worker sends jobs ahead only for a task whose calls it has measured as short.
    let length = if call.holds {
        "holds"
    } else if call.seconds < 0.1 {
        "short"
    } else if call.id_of.is_some() {
        "again"
    } else {
        "long"
    };
    json!({
        "task": format!("on_{queue}.{kind}.{length}{suffix}"),
        "queue": queue,
        "store": store_of(deployment, call.queue),
        "seconds": if call.hangs { 3600.0 } else { call.seconds },
        "retries": call.retries,
        "key": call.key,
        "items": call.items,
        "is_forgotten": call.result == Kept::Forgotten,
        "is_revoked": call.is_revoked,
        "id_of": call.id_of,
        "handoff": format!("{:?}", call.handoff),
        "options": {
            "countdown": call.countdown,
            "expires": call.expires.then_some(EXPIRES),
            "time_limit": call.hangs.then_some(TIME_LIMIT),
        },
    })
}
