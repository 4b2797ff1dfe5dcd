//! Plays a deployment on real servers, and returns its history.

mod faults;
mod files;
mod log_pipe;
mod names;
mod network;
mod postgres;
mod refusals;
mod servers;
mod site;

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use anyhow::{Result, ensure};

use self::names::NameServer;
pub use self::servers::shared_rabbitmq;
pub use self::site::Programs;
use self::site::{DEADLINE, Site, finish};
use super::history::{History, NEVER, now, sleep};
use super::judge::{Judge, RECONNECT};
use super::plan::{Deployment, Kept, Program, RETRY_AFTER, Step, TIME_LIMIT, Target};

/// The seconds for which a step waits for a further start.
const STEP_QUIET: f64 = 10.0;
/// The seconds after the last task in which its worker stores and acknowledges.
const LINGER: f64 = 2.0;
/// The seconds for which a repeated part of a chord may wait for the claim of a dead worker (`guards/claims.py`).
const CLAIM: f64 = 30.0;
/// The seconds after the last SIGTERM until SIGKILL.
const GRACE: f64 = 40.0;

/// Leaves the notes and the logs of the workers in a folder.
///
/// # Errors
/// When a client fails, or the workers do not start.
pub fn play(deployment: &Deployment, programs: &Programs, logs: &Path) -> Result<History> {
    let (site, is_over) = (Site::start(deployment, programs)?, AtomicBool::new(false));
    let outcome = thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                site.supervise();
                sleep(0.1);
            }
        });
        let outcome = scope.spawn(|| run(&site)).join();
        is_over.store(true, Ordering::Relaxed);
        outcome.unwrap_or_else(|_| Err(anyhow::anyhow!("a server has failed")))
    });
    site.save_logs(logs)?;
    outcome?;
    Ok(std::mem::take(&mut *site.history()?))
}

fn run(site: &Site) -> Result<()> {
    let deployment = site.deployment;
    start_workers(site, false)?;
    let forgets = deployment.calls.iter().any(|call| call.result == Kept::Forgotten);
    let _caller = forgets.then(|| site.client(&["forget"]));
    for (number, step) in deployment.steps.iter().enumerate() {
        play_step(site, number, step)?;
    }
    await_workers(site)?;
    let is_over = |history: &History| {
        let judge = Judge { deployment, history };
        judge.open_calls().all(|call| deployment.calls[call].is_cancelled())
    };
    wait(site, RECONNECT + deployment.demands.idle + deployment.demands.patience, 0.5, is_over)?;
    let has_faults = deployment.faults().next().is_some();
    wait(site, if has_faults { RECONNECT + LINGER } else { LINGER }, 0.2, |_| false)?;
    let claims_end = end_of_claims(deployment, &*site.history()?);
    sleep((claims_end + LINGER - now()).max(0.0));
    // The last exit has a fixed bound, which is not meant for slow connections.
    site.names.iter().for_each(NameServer::heal);
    thread::scope(|scope| {
        for (number, worker) in deployment.workers.iter().enumerate() {
            // The exit of Celery's worker takes seconds, and is not judged.
            let grace = if site.runs_celery(worker.program) { 0.0 } else { GRACE };
            scope.spawn(move || site.stop(number, grace, false));
        }
        if deployment.calls.iter().any(|call| call.sticks) {
            // By then no worker consumes any more.
            sleep(LINGER);
            site.launcher.files.write("over", "");
        }
    });
    finish(&site.client(&["collect"]))
}

fn start_workers(site: &Site, joining: bool) -> Result<()> {
    let workers = site.deployment.workers.iter().enumerate();
    workers.filter(|(_, worker)| worker.joins == joining).for_each(|(number, _)| site.start_worker(number));
    await_workers(site)
}

fn await_workers(site: &Site) -> Result<()> {
    let (begun, lives) = (now(), site.history()?.lives.len());
    let is_ready = |worker| {
        let life = site.worker(worker).map(|(life, _)| life);
        site.history().is_ok_and(|history| match life {
            Some(life) => history.lives[life].ready < NEVER,
            None => history.lives.iter().all(|life| life.worker != worker),
        })
    };
    while !(0..site.deployment.workers.len()).all(is_ready) {
        ensure!(
            now() < begun + DEADLINE && site.history()?.lives.len() < lives + 10,
            "the workers do not start"
        );
        sleep(0.1);
    }
    Ok(())
}

fn play_step(site: &Site, number: usize, step: &Step) -> Result<()> {
    postgres::add_standby(site, step);
    let holders = site.deployment.calls.iter().filter(|call| call.step == number && call.holds).count();
    let goal = site.history()?.starts + holders + step.starts;
    // A client that meets a fault would not know which calls the broker has. So it ends first, and tasks wait for that.
    let hits_servers =
        step.faults.iter().any(|fault| !matches!(fault.target, Target::Worker(_) | Target::Limits));
    let has_gate = holders > 0 || hits_servers && !step.jobs.is_empty();
    if has_gate {
        site.close_gate();
    }
    let client = (!step.jobs.is_empty()).then(|| site.client(&["send", &number.to_string()]));
    if has_gate {
        client.iter().try_for_each(finish)?;
    }
    let has_begun = |history: &History| history.starts >= goal;
    if holders > 0 && site.deployment.workers.iter().any(|worker| worker.joins) {
        let before = site.history()?.starts;
        start_workers(site, true)?;
        // It has passed the revoked calls when it starts another one.
        wait(site, STEP_QUIET, 0.01, |history| {
            let is_other = |call: &usize| !site.deployment.calls[*call].is_revoked;
            (0..site.deployment.calls.len()).all(|call| is_other(&call))
                || history.runs.keys().copied().filter(is_other).count() > before
        })?;
    }
    if holders == 0 || step.starts > 0 {
        site.open_gate()?;
    }
    let is_sent = |history: &History| client.is_none() || history.sent.contains_key(&number);
    wait(site, DEADLINE, 0.01, |history| has_begun(history) || is_sent(history))?;
    wait(site, STEP_QUIET, 0.005, has_begun)?;
    sleep(step.pause);
    let memory = site.memory();
    site.history()?.memory.extend(memory);
    site.names.iter().for_each(NameServer::spoil);
    thread::scope(|scope| {
        let faults: Vec<_> =
            step.faults.iter().map(|fault| scope.spawn(|| faults::inject(site, *fault))).collect();
        faults
            .into_iter()
            .try_for_each(|fault| fault.join().unwrap_or_else(|cause| std::panic::resume_unwind(cause)))
    })?;
    site.open_gate()?;
    client.iter().try_for_each(finish)?;
    let (over, workers) = (now(), site.deployment.workers.len().to_string());
    while site.deployment.demands.roll_call
        && !site.runs_celery(Program::Tested)
        && let Err(error) = finish(&site.client(&["roll_call", &workers]))
    {
        ensure!(now() < over + site.deployment.demands.idle, error);
    }
    Ok(())
}

/// Waits until something is true, or nothing has moved for so many seconds.
fn wait(site: &Site, quiet: f64, pause: f64, is_enough: impl Fn(&History) -> bool) -> Result<()> {
    let mut until = now() + quiet.min(LINGER);
    loop {
        let history = site.history()?;
        if now() > until {
            until = last_move(site.deployment, &history) + quiet;
        }
        if is_enough(&history) || now() > until {
            return Ok(());
        }
        drop(history);
        sleep(pause);
    }
}

/// When the last repeated part has sent its chord's body. A worker that stops before would leave that with the broker.
fn end_of_claims(deployment: &Deployment, history: &History) -> f64 {
    let bodies = deployment.calls.iter().filter(|call| call.after.len() > 1);
    let parts = bodies.flat_map(|body| body.after.clone());
    let repeats = parts.flat_map(|part| history.runs_of(part).iter().skip(1));
    repeats.filter(|run| run.end < NEVER).map(|run| run.end + CLAIM).fold(0.0, f64::max)
}

/// When something has last happened, or is still expected to: the end of a running task, a retry or a countdown.
fn last_move(deployment: &Deployment, history: &History) -> f64 {
    let mut times = Vec::from_iter(history.faults.iter().map(|(_, span)| span.1));
    times.extend(history.lives.iter().map(|life| life.ready));
    for (number, call) in deployment.calls.iter().enumerate().filter(|(_, call)| !call.is_distant()) {
        let seconds =
            if call.hangs { TIME_LIMIT + LINGER } else { call.seconds + call.retries as f64 * RETRY_AFTER };
        times.extend(history.sent.get(&call.step).map(|sent| sent + call.countdown));
        times.extend(history.runs_of(number).iter().flat_map(|run| [run.start + seconds, run.end]));
    }
    times.into_iter().filter(|time| *time < NEVER).fold(0.0, f64::max)
}
