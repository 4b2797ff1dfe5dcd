//! Plays a deployment on real servers, and returns its history.

mod faults;
mod files;
mod network;
mod servers;
mod site;

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use anyhow::{Result, ensure};

pub use self::site::Programs;
use self::site::{DEADLINE, Site, finish};
use super::history::{History, NEVER, now, sleep};
use super::judge::{Judge, LOST_AFTER, Symptom};
use super::plan::{Deployment, Kept, Kind, Program, Step, Target};

/// When no task starts for so many seconds, none will. RabbitMQ forwards a delayed message again 180 s after a crash.
const QUIET: f64 = 200.0;
/// The seconds for which a step waits for a further start.
const STEP_QUIET: f64 = 10.0;
/// The seconds after the last task in which a repeat would show.
const LINGER: f64 = 12.0;
/// The seconds after the last SIGTERM until SIGKILL.
const GRACE: f64 = 40.0;

/// What a deployment has left.
pub struct Played {
    pub history: History,
    /// The first worker's memory in each step, in MiB.
    pub memory: Vec<f64>,
}

/// Leaves the notes and the logs of the workers in a folder. A replay ends when it has shown all that is `sought`.
///
/// # Errors
/// When a client fails, or the workers do not start.
pub fn play(deployment: &Deployment, programs: &Programs, logs: &Path, sought: &[Symptom]) -> Result<Played> {
    let (site, is_over) = (Site::start(deployment, programs)?, AtomicBool::new(false));
    let memory = thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                site.supervise();
                sleep(0.1);
            }
        });
        let outcome = scope.spawn(|| run(&site, sought)).join();
        is_over.store(true, Ordering::Relaxed);
        outcome.unwrap_or_else(|_| Err(anyhow::anyhow!("a server has failed")))
    });
    site.save_logs(logs)?;
    Ok(Played { memory: memory?, history: std::mem::take(&mut *site.history()?) })
}

fn run(site: &Site, sought: &[Symptom]) -> Result<Vec<f64>> {
    let (deployment, begun) = (site.deployment, now());
    let ready = |history: &History| history.lives.iter().filter(|life| life.ready < NEVER).count();
    while ready(&*site.history()?) < deployment.workers.len() {
        ensure!(now() < begun + DEADLINE && site.history()?.lives.len() < 20, "the workers do not start");
        sleep(0.1);
    }
    let forgets = deployment.calls.iter().any(|call| call.result == Kept::Forgotten);
    let _caller = forgets.then(|| site.client(&["forget"]));
    let has_found = |history: &History| {
        let judge = Judge { deployment, history };
        let is_shown = |symptom: &Symptom| judge.repeats().iter().any(|one| judge.symptom(one) == *symptom);
        !sought.is_empty() && sought.iter().all(is_shown)
    };
    let mut memory = Vec::new();
    for (number, step) in deployment.steps.iter().enumerate() {
        memory.extend(play_step(site, number, step)?);
        if has_found(&*site.history()?) {
            return Ok(memory);
        }
    }
    // A verdict on a worker that has gone comes after its silence.
    let has_departures = deployment.faults().any(|fault| matches!(fault.kind, Kind::Kill | Kind::Deploy));
    let verdicts = now() + if has_departures && deployment.are_apart { LOST_AFTER } else { 0.0 };
    let is_over =
        |history: &History| has_found(history) || Judge { deployment, history }.open_calls().next().is_none();
    let patience = if deployment.demands.is_strict { deployment.demands.idle + STEP_QUIET } else { QUIET };
    wait(site, patience, 0.5, is_over)?;
    // What a kill may lose never starts. If the broker has it after all, it counts as unfinished.
    wait(site, QUIET - patience, 0.5, |history| {
        is_over(history) || Judge { deployment, history }.losses().is_empty()
    })?;
    if has_found(&*site.history()?) {
        return Ok(memory);
    }
    sleep((verdicts - now()).max(0.0) + LINGER);
    thread::scope(|scope| {
        for (number, worker) in deployment.workers.iter().enumerate() {
            // At its exit, Celery's worker would requeue the leases that show who has stranded a task.
            let grace = if worker.program == Program::Celery { 0.0 } else { GRACE };
            scope.spawn(move || site.stop(number, grace, false));
        }
    });
    finish(&site.client(&["collect"]))?;
    Ok(memory)
}

/// Returns the memory of the first worker before the faults.
fn play_step(site: &Site, number: usize, step: &Step) -> Result<Option<f64>> {
    let before = site.history()?.starts;
    // A client that meets a fault would not know which calls the broker has. So it ends first, and tasks wait for that.
    let hits_servers = step
        .faults
        .iter()
        .any(|fault| !matches!(fault.target, Target::Worker(_) | Target::Connection(..) | Target::Limits));
    let gate = (hits_servers && !step.jobs.is_empty()).then(|| site.files.write("gate", ""));
    let client = (!step.jobs.is_empty()).then(|| site.client(&["send", &number.to_string()]));
    let is_sent = |history: &History| client.is_none() || history.sent.contains_key(&number);
    if let Some(gate) = gate {
        client.iter().try_for_each(finish)?;
        std::fs::remove_file(gate)?;
    }
    let has_begun = |history: &History| history.starts >= before + step.starts;
    wait(site, DEADLINE, 0.01, |history| has_begun(history) || is_sent(history))?;
    wait(site, STEP_QUIET, 0.01, has_begun)?;
    sleep(step.pause);
    let memory = site.memory();
    thread::scope(|scope| {
        let faults: Vec<_> =
            step.faults.iter().map(|fault| scope.spawn(|| faults::inject(site, *fault))).collect();
        faults
            .into_iter()
            .try_for_each(|fault| fault.join().unwrap_or_else(|cause| std::panic::resume_unwind(cause)))
    })?;
    client.iter().try_for_each(finish)?;
    let (over, workers) = (now(), site.deployment.workers.len().to_string());
    while site.deployment.demands.roll_call
        && let Err(error) = finish(&site.client(&["roll_call", &workers]))
    {
        ensure!(now() < over + site.deployment.demands.idle, error);
    }
    Ok(memory)
}

/// Waits until something is true, or no task has started for so many seconds.
fn wait(site: &Site, quiet: f64, pause: f64, is_enough: impl Fn(&History) -> bool) -> Result<()> {
    let (mut starts, mut since) = (0, now());
    loop {
        let history = site.history()?;
        if std::mem::replace(&mut starts, history.starts) != starts {
            since = now();
        }
        if is_enough(&history) || now() > since + quiet {
            return Ok(());
        }
        drop(history);
        sleep(pause);
    }
}
