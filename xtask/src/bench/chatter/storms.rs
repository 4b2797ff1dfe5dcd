//! What happens to a fleet. Each storm ends when the fleet has settled, and fails if it does not.

use std::cmp::Reverse;
use std::time::Duration;

use anyhow::{Result, ensure};
use celeriac_testkit::Signal;

use super::log::now;
use super::meter::Meter;
use super::report::Row;
use super::settle::{settle, settle_with_calm};
use super::swarm::Swarm;

pub type Storm = fn(&mut Swarm<'_>, &mut Meter, &mut Row) -> Result<()>;

const FREEZE: Duration = Duration::from_secs(30);
/// A deploy replaces the fleet in so many steps.
const BATCHES: usize = 10;
/// How many long tasks there are for each worker, and their seconds.
const LONG_TASKS: (usize, usize) = (3, 4);
/// So many workers know the revokes before the others start.
const ELDERS: usize = 3;
/// So many revoked tasks wait for each of the others.
const REVOKED_EACH: usize = 3;

/// The workers that the fleet lacks start at once.
pub fn start(swarm: &mut Swarm<'_>, meter: &mut Meter, _: &mut Row) -> Result<()> {
    swarm.add(swarm.fleet.size - swarm.alive().count())?;
    settle(swarm, meter)
}

/// The same beside a few workers that know 50,000 revokes. Each new worker has a queue of its own with revoked tasks,
/// or the first one would get them all.
pub fn revokes(swarm: &mut Swarm<'_>, meter: &mut Meter, row: &mut Row) -> Result<()> {
    let size = swarm.fleet.size;
    swarm.add(ELDERS)?;
    settle(swarm, meter)?;
    meter.resume();
    call(swarm, &format!("revoke {ELDERS} {size} {REVOKED_EACH}"))?;
    *meter = Meter::start(swarm);
    (ELDERS..size).try_for_each(|number| swarm.add_with(&["-Q", &format!("celery,own{number}")]))?;
    let settled = settle(swarm, meter);
    let (sent, counts) = ((size - ELDERS) * REVOKED_EACH, swarm.counts);
    row.put("tasks", sent as f64);
    row.put("ran", counts.succeeded as f64);
    settled?;
    let taken = counts.succeeded + counts.discarded;
    ensure!(taken >= sent, "the workers have taken only {taken} of {sent} revoked tasks");
    Ok(())
}

/// All workers run tasks that are long enough for recovery to record them.
pub fn long(swarm: &mut Swarm<'_>, meter: &mut Meter, row: &mut Row) -> Result<()> {
    let (each, seconds) = LONG_TASKS;
    run(swarm, each, &format!("tasks.sleep {seconds}"), row)?;
    settle(swarm, meter)
}

/// The broker's process stands still. The time counts from when it goes on.
pub fn freeze(swarm: &mut Swarm<'_>, meter: &mut Meter, _: &mut Row) -> Result<()> {
    swarm.server.set_frozen(true)?;
    let watched = swarm.watch(FREEZE);
    swarm.server.set_frozen(false)?;
    meter.begun = now();
    // Workers may hold their verdicts back for a while.
    watched.and_then(|()| settle_with_calm(swarm, meter, 2 * swarm.plan.calm))
}

/// All connections break at once.
pub fn cut(swarm: &mut Swarm<'_>, meter: &mut Meter, _: &mut Row) -> Result<()> {
    let cut = swarm.server.cut()?;
    ensure!(cut >= swarm.fleet.size, "only {cut} connections were cut");
    settle(swarm, meter)
}

/// New workers replace all others, the oldest first. Those of a batch stop warmly once their successors are ready.
pub fn deploy(swarm: &mut Swarm<'_>, meter: &mut Meter, _: &mut Row) -> Result<()> {
    let (size, limit) = (swarm.fleet.size, swarm.plan.limit);
    let batch = size.div_ceil(BATCHES);
    for replaced in (0..size).step_by(batch) {
        let count = batch.min(size - replaced);
        swarm.add(count)?;
        let left = limit.saturating_sub(Duration::from_secs_f64((now() - meter.begun).max(0.0)));
        let is_ready = swarm.wait(left, |swarm| swarm.ready_at().is_some())?;
        ensure!(is_ready, "{replaced} of {size} are replaced after {limit:?}");
        swarm.remove(count, Signal::TERM, |number, _| number)?;
    }
    settle(swarm, meter)
}

/// The youngest hundredth of the workers is killed, but not the leader.
pub fn crash(swarm: &mut Swarm<'_>, meter: &mut Meter, _: &mut Row) -> Result<()> {
    let count = swarm.fleet.size.div_ceil(100);
    swarm.remove(count, Signal::KILL, |number, leads| (leads, Reverse(number)))?;
    settle(swarm, meter)
}

/// Half of the workers are killed: the leader and the oldest.
pub fn kill(swarm: &mut Swarm<'_>, meter: &mut Meter, _: &mut Row) -> Result<()> {
    swarm.remove(swarm.fleet.size / 2, Signal::KILL, |number, leads| (!leads, number))?;
    settle(swarm, meter)
}

/// All stand for one election, and one must win it.
pub fn elect(swarm: &mut Swarm<'_>, meter: &mut Meter, _: &mut Row) -> Result<()> {
    call(swarm, "elect")?;
    let all = meter.counts.decided + swarm.fleet.size;
    ensure!(swarm.wait(swarm.plan.limit, |swarm| swarm.counts.decided >= all)?, "some know of no winner");
    settle(swarm, meter)?;
    let winners = swarm.counts.winners - meter.counts.winners;
    ensure!(winners == 1, "{winners} have won the election");
    Ok(())
}

/// Celery's client sends short tasks, and all must run. The time counts until the last one has.
pub fn tasks(swarm: &mut Swarm<'_>, meter: &mut Meter, row: &mut Row) -> Result<()> {
    run(swarm, 2, "tasks.noop", row)?;
    meter.stop(swarm, now());
    Ok(())
}

/// Sends so many calls for each worker, and waits until they have succeeded.
fn run(swarm: &mut Swarm<'_>, each: usize, task: &str, row: &mut Row) -> Result<()> {
    let (sent, before) = (each * swarm.fleet.size, swarm.counts.succeeded);
    let earlier: Vec<usize> = swarm.workers.iter().map(|worker| worker.succeeded).collect();
    call(swarm, &format!("send {sent} {task}"))?;
    swarm.wait(swarm.plan.limit, |swarm| swarm.counts.succeeded >= before + sent)?;
    let ran = swarm.counts.succeeded - before;
    let busy = swarm.workers.iter().zip(earlier).filter(|(worker, earlier)| worker.succeeded > *earlier);
    row.put("tasks", sent as f64);
    row.put("ran", ran as f64);
    row.put("on workers", busy.count() as f64);
    ensure!(ran == sent, "{ran} of {sent} tasks have run");
    Ok(())
}

/// Runs Celery's client to its end.
fn call(swarm: &mut Swarm<'_>, words: &str) -> Result<()> {
    let client = swarm.client(words);
    swarm.wait(swarm.plan.limit, |_| client.exit_status().is_some())?;
    let has_succeeded = client.exit_status().is_some_and(|status| status.success());
    ensure!(has_succeeded, "the client has not finished `{words}`:\n{}", client.log());
    Ok(())
}
