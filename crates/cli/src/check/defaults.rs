//! The rows of `docs/reference/defaults.md` that apply to an app.

use celeriac_broker::Transport;

use super::app::Worker;
use super::findings::{Area, Findings, Status};
use super::process::AppProcess;
use super::uses;
use crate::python::failover;

struct Row {
    gain: &'static str,
    price: &'static str,
    switch: &'static str,
}

const RECOVERY: Row = Row {
    gain: "The early-acknowledged tasks of a dead worker fail, so errbacks run and chords end.",
    price: "A task fails wrongly if its worker is silent beyond `celeriac_lost_after`. A chord's body may run twice if its sender is killed. Long tasks cost messages.",
    switch: "`celeriac_recovery = False`",
};
const WAITING: Row = Row {
    gain: "A late-acknowledged task does not run twice at the same time after a lost connection.",
    price: "After a death on another machine, it waits for `celeriac_lost_after`.",
    switch: "`celeriac_recovery = False`",
};
const BACKOFF: Row = Row {
    gain: "A late-acknowledged task that kills whole workers does not kill them all.",
    price: "After two deaths it waits a minute or more. After three it blocks its worker's other tasks for up to 10 \
            minutes.",
    switch: "`celeriac_recovery_backoff = 0`",
};
const LEASES: Row = Row {
    gain: "On Redis, the messages of a dead worker return long before the visibility timeout.",
    price: "A task runs twice if its worker is silent beyond `celeriac_lost_after`.",
    switch: "`celeriac_lost_after = 0`",
};
const SQS_LEASES: Row = Row {
    gain: "On SQS, the messages of a dead worker return within two minutes.",
    price: "A task runs twice if its worker is silent for over a minute.",
    switch: "`lease_seconds = 1800`",
};
const HELD_RESULTS: Row = Row {
    gain: "Results outlast an outage of the result store.",
    price: "They wait in memory, and are lost if their process exits. A task that needs the store waits up to 10 s more.",
    switch: "`celeriac_hold_results = False`",
};
const PREFETCHING: Row = Row {
    gain: "No task waits behind a long one while another worker is idle.",
    price: "On RabbitMQ, tasks stay longer in their queue, where `expires` or a policy may drop them without a result. A kill or a lost connection repeats a task that is just being passed on.",
    switch: "`worker_prefetch_multiplier = 4`",
};
const FAST_PATHS: Row = Row {
    gain: "Short tasks do not wait for Redis to confirm their results.",
    price: "A late acknowledgement follows some milliseconds later. A chord's body may run twice if its sender is killed.",
    switch: "`celeriac_fast_paths = False`",
};
const SIGTERM: Row = Row {
    gain: "Tasks run on when SIGTERM reaches all processes of a worker.",
    price: "A task that would retry itself at that signal runs until its end, or until the kill.",
    switch: "`REMAP_SIGTERM=SIGQUIT`",
};
const HANDOVERS: Row = Row {
    gain: "A resumable task is handed over before RabbitMQ's `consumer_timeout`, unless its queue has a TTL or a maximum length.",
    price: "After 15 minutes the task goes to the end of its queue, where a policy may drop it. If a policy refuses it, a \
            task with `expires` holds its slot for up to 10 minutes, and may then expire.",
    switch: "`celeriac_handover_after = 0`",
};

/// Call it when the fast paths are known.
pub fn list(worker: &Worker, process: &AppProcess, findings: &mut Findings) {
    let report = &worker.report;
    let (Ok(config), Ok(broker)) =
        (report.extra_config(), failover::transport(&report.read, &process.credentials()))
    else {
        return;
    };
    let control =
        worker.control_url.as_deref().and_then(|url| celeriac::connect::control_transport(url).ok());
    let has_log = |transport: &dyn Transport| uses::recovering(worker, transport).is_some();
    let recovers = has_log(&*broker) || control.is_some_and(|control| has_log(&*control));
    let own_tasks = report.tasks.iter().filter(|(name, _)| !name.starts_with("celery."));
    let are_late: Vec<_> = own_tasks.map(|(_, task)| task.acks_late == Some(true)).collect();
    let has_store = report
        .text("result_backend")
        .is_some_and(|url| !["", "rpc", "disabled"].contains(&url.split(':').next().unwrap_or_default()));
    let has_own_pool = !report.uses_celery_pool();
    let is_remapped = std::env::var("REMAP_SIGTERM").is_ok_and(|name| name == "SIGQUIT");
    let rows = [
        (RECOVERY, recovers && are_late.contains(&false)),
        (WAITING, recovers && are_late.contains(&true)),
        (BACKOFF, recovers && are_late.contains(&true) && !config.celeriac_recovery_backoff.is_zero()),
        (LEASES, broker.name() == "redis" && !config.celeriac_lost_after.is_zero()),
        (SQS_LEASES, broker.name() == "sqs"),
        (HELD_RESULTS, has_own_pool && has_store && report.flag("celeriac_hold_results") != Some(false)),
        (PREFETCHING, has_own_pool && report.worker.prefetch_is_open),
        (FAST_PATHS, findings.fast_paths.get("redis_results").is_some_and(|state| state == "on")),
        (SIGTERM, has_own_pool && report.worker.pool == "prefork" && !is_remapped),
        (HANDOVERS, report.has_resumable_tasks() && !config.celeriac_handover_after.is_zero()),
    ];
    let mut about = findings.about(Area::Defaults, None);
    for (Row { gain, price, switch }, _) in rows.into_iter().filter(|(_, applies)| *applies) {
        about
            .add(Status::Ok, "gain", gain)
            .advise(format!("price: {price} {switch} switches it off.").replace('`', ""));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_has_the_same_rows() {
        let page = include_str!("../../../../docs/reference/defaults.md");
        let rows = [
            RECOVERY,
            WAITING,
            BACKOFF,
            LEASES,
            SQS_LEASES,
            HELD_RESULTS,
            PREFETCHING,
            FAST_PATHS,
            SIGTERM,
            HANDOVERS,
        ];
        let rows = rows.map(|Row { gain, price, switch }| format!("| {gain} | {price} | {switch} |"));
        assert_eq!(page.lines().filter(|line| line.starts_with('|')).skip(2).collect::<Vec<_>>(), rows);
    }
}
