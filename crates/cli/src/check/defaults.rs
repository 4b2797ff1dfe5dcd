//! The parts of `docs/reference/guarantees.md` that apply to an app. None is a warning, so `--strict` passes.
//!
//! A finding with the subject `gain` names a cure that is on. One with the subject `price` names a drawback of a cure
//! or of adaptive delivery.

use celeriac_broker::description::Check;
use celeriac_broker::{QueueKind, Transport};
use celeriac_worker::settings::{Cure, Policy, Scope};

use super::app::Worker;
use super::findings::{About, Area, Findings, Status};
use super::process::AppProcess;
use super::uses;
use crate::python::failover;

pub fn list(worker: &Worker, process: &AppProcess, findings: &mut Findings) {
    let report = &worker.report;
    let (Ok(policy), Ok(broker)) =
        (report.policy(), failover::transport(&report.read, &process.credentials()))
    else {
        return;
    };
    let mut about = findings.about(Area::Defaults, None);
    let can_adapt = can_adapt(worker, &*broker);
    // `prefetch_is_open` means that neither the app nor the command line sets the prefetch multiplier.
    let adapts = policy.is_adaptive && can_adapt && report.worker.prefetch_is_open;
    if adapts {
        about.ok("delivery", "adaptive; the prefetch count follows the duration of the tasks");
        adaptive_prices(&*broker).into_iter().for_each(|price| about.ok("price", price));
    } else {
        about.ok("delivery", fixed_delivery(&policy));
        priorities(worker, &*broker, can_adapt, &mut about);
    }
    if policy.is_adaptive {
        about.ok("price", "a kill or a broker fault repeats or delays more short tasks");
    }
    if policy.is_adaptive && broker.quirks().marks_given_back && !report.uses_celery_pool() {
        about.ok("price", "RabbitMQ marks a task that is given back as redelivered");
    }
    if policy.is_adaptive && ["solo", "gevent", "eventlet"].contains(&report.worker.pool.as_str()) {
        about.ok("price", "adaptive delivery enforces time limits that Celery ignores in this pool");
    }
    cures(worker, &policy, &*broker, &mut about);
    let rules = policy.names();
    about.ok("policy", if rules.is_empty() { "Celery's rules only".to_owned() } else { rules.join(", ") });
    about.ok("known defects", "the manual's page on guarantees lists them");
}

/// Whether adaptive delivery would change the prefetch count, if the app did not set the prefetch multiplier.
fn can_adapt(worker: &Worker, broker: &dyn Transport) -> bool {
    // It does not with a pool class of Celery or the app, or a quorum queue. With `no_declare`, the type is unknown.
    let may_have_quorum_queue = broker.capabilities().quorum_queues
        && uses::queues(worker).iter().any(|queue| queue.queue.kind == QueueKind::Quorum || queue.no_declare);
    !may_have_quorum_queue && !worker.report.uses_celery_pool()
}

fn fixed_delivery(policy: &Policy) -> &'static str {
    if policy.is_adaptive {
        "adaptive, but this app has a fixed prefetch count; the manual's page on prefetching says when"
    } else if policy.has_preset {
        // The *preset* is `celeriac_delivery = "celery"`.
        "celery; every cure that can change a task's outcome is off, unless the app switches it on"
    } else {
        "standard; the worker prefetches as Celery's does"
    }
}

/// The drawbacks that an adaptive prefetch count has on this broker (`docs/reference/prefetching.md`).
fn adaptive_prices(broker: &dyn Transport) -> Vec<&'static str> {
    let mut prices = Vec::new();
    let quirks = broker.quirks();
    // The first two come from prefetching less than Celery, unless the broker itself tracks revokes or countdowns.
    if !quirks.prefetch_only_grows && !quirks.flags_revoked {
        prices.push("long tasks stay in their queue, so a worker that has missed their revoke may run them");
    }
    if !quirks.prefetch_only_grows && !quirks.holds_countdowns {
        prices.push("countdowns stay in their queue while all slots are busy, and look like a backlog");
    }
    if quirks.has_policies {
        prices.push("RabbitMQ drops more tasks for expires or a policy, without a result");
    }
    prices
}

/// Advises an app with priorities to prefetch less: a broker cannot put an urgent task before prefetched ones.
fn priorities(worker: &Worker, broker: &dyn Transport, can_adapt: bool, about: &mut About<'_>) {
    let Worker { report, settings, .. } = worker;
    let has_priorities = if broker.quirks().has_priority_steps {
        // Every queue has priorities here, so only the tasks matter. They inherit `task_default_priority`.
        report.tasks.values().any(|task| task.priority.is_some())
    } else {
        broker.capabilities().priorities
            && uses::queues(worker).iter().any(|queue| queue.queue.max_priority.is_some())
    };
    if !has_priorities || settings.disable_prefetch || settings.prefetch_multiplier == 1 {
        return;
    }
    let remedy = if can_adapt && report.worker.prefetch_is_open {
        "celeriac_delivery = \"adaptive\""
    } else {
        "worker_prefetch_multiplier = 1"
    };
    about
        .add(Status::Ok, "priorities", "an urgent task waits behind the prefetched ones, as with Celery")
        .advise(format!("To start it sooner, set {remedy}."));
}

/// The cures that are on and apply to this app, each with its trade-off.
fn cures(worker: &Worker, policy: &Policy, broker: &dyn Transport, about: &mut About<'_>) {
    let report = &worker.report;
    let control =
        worker.control_url.as_deref().and_then(|url| celeriac::connect::control_transport(url).ok());
    let has_log = |transport: &dyn Transport| uses::recovering(worker, transport).is_some();
    let recovers = has_log(broker) || control.is_some_and(|control| has_log(&*control));
    // A scope is what a cure needs. Only with a recovery log (`recovers`) do workers end the tasks of dead ones.
    let applies = |scope| match scope {
        Scope::All => true,
        Scope::RecoveryLog => recovers,
        Scope::Ledgers => broker.capabilities().ledgers || worker.control_url.is_some(),
        Scope::Leases => broker.visibility_timeout().is_some(),
        Scope::RabbitMq => broker.quirks().speaks_amqp,
        Scope::Sentinel => [&*report.write.url, report.text("result_backend").unwrap_or_default()]
            .iter()
            .any(|url| url.starts_with("sentinel")),
        Scope::OwnPools => !report.uses_celery_pool(),
        Scope::Children => {
            !report.uses_celery_pool() && ["prefork", "spawn"].contains(&report.worker.pool.as_str())
        }
    };
    for cure @ Cure { name, switch, scope, cures, hurts, .. } in policy.cures() {
        // On PostgreSQL every worker renews its leases, also Celery's, so only the early return makes a difference.
        let is_postgres = broker.description().is_some_and(|broker| broker.check == Check::Postgres);
        if applies(*scope) || (is_postgres && *switch == "celeriac_early_return") {
            let advice = format!("trade-off: {hurts} {switch} = {} turns it off.", cure.off());
            about.add(Status::Ok, "gain", format!("{name}. {cures}")).advise(advice);
        }
    }
    if recovers && policy.waits_for_first_run {
        about.ok(
            "price",
            "a redelivered task waits longer for a silent worker, and may miss the lock of its first run",
        );
    }
    if recovers && policy.fails_unknown_outcomes {
        about.ok("price", "a dead worker's task that stores no result fails even if it has just ended");
    }
}
