//! Whether a fleet has settled. Workers are asked by a signal and answer in their logs, which costs the broker nothing.

use std::collections::HashSet;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use celeriac_testkit::Signal;

use super::log::now;
use super::meter::Meter;
use super::swarm::Swarm;

/// So many workers are asked first. Each answer takes a worker longer in a larger fleet.
const SAMPLE: usize = 10;
/// A worker that takes longer to answer is reconnecting, or has no CPU time.
const ANSWER: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(500);

/// Waits until the fleet agrees and then stays calm, and stops the meter at the time when that began. Workers that have
/// not yet noticed a storm agree too, so one look would not do.
///
/// # Errors
/// When the calm does not begin within the limit.
pub fn settle(swarm: &mut Swarm<'_>, meter: &mut Meter) -> Result<()> {
    settle_with_calm(swarm, meter, swarm.plan.calm)
}

/// The same with another length of the calm.
pub fn settle_with_calm(swarm: &mut Swarm<'_>, meter: &mut Meter, calm: Duration) -> Result<()> {
    loop {
        swarm.read()?;
        let reason = match look(swarm) {
            Ok(asked) => {
                meter.stop(swarm, asked);
                let unrest = swarm.counts.unrest;
                match swarm.wait(calm, |swarm| swarm.counts.unrest > unrest)? {
                    true => anyhow!("it does not stay calm"),
                    false => match look(swarm) {
                        Ok(_) if swarm.counts.unrest == unrest => return Ok(()),
                        Ok(_) => anyhow!("it does not stay calm"),
                        Err(reason) => reason,
                    },
                }
            }
            Err(reason) => reason,
        };
        meter.resume();
        let limit = swarm.plan.limit;
        ensure!(now() - meter.begun < limit.as_secs_f64(), "not settled after {limit:?}: {reason}");
        swarm.watch(PAUSE)?;
    }
}

/// Fails unless all are ready, follow one leader, know all, and have a broker that answers. Returns when they were asked.
fn look(swarm: &mut Swarm<'_>) -> Result<f64> {
    let (size, contender) = (swarm.alive().count(), swarm.fleet.contender);
    ensure!(swarm.ready() == size, "{} of {size} are ready", swarm.ready());
    if contender.has_leader() {
        let terms: HashSet<_> =
            swarm.alive().map(|worker| worker.term.as_ref().map(|(term, _)| term)).collect();
        let leaders = swarm.alive().filter(|worker| worker.leads()).count();
        ensure!((terms.len(), leaders) == (1, 1), "there are {} terms and {leaders} leaders", terms.len());
    }
    if contender.has_witness() && size > SAMPLE {
        ask(swarm, size / SAMPLE)?;
    }
    swarm.server.check(size)?;
    let asked = now();
    if contender.has_witness() {
        ask(swarm, 1)?;
    }
    Ok(asked)
}

/// Asks one in `step` workers, and fails unless each knows the same members, and as many as are alive.
fn ask(swarm: &mut Swarm<'_>, step: usize) -> Result<()> {
    for worker in swarm.workers.iter_mut().filter(|worker| worker.is_alive).step_by(step) {
        worker.knows = None;
        worker.process.signal(Signal::USR2);
    }
    swarm.wait(ANSWER, |swarm| swarm.alive().step_by(step).all(|worker| worker.knows.is_some()))?;
    let answers: HashSet<_> =
        swarm.alive().step_by(step).map(|worker| worker.knows.as_deref().unwrap_or("no answer")).collect();
    let all = format!("{} members,", swarm.alive().count());
    ensure!(
        answers.len() == 1 && answers.iter().all(|answer| answer.starts_with(&all)),
        "they know of {} rosters, such as {:?}",
        answers.len(),
        answers.iter().take(3).collect::<Vec<_>>()
    );
    Ok(())
}
