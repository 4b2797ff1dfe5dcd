//! Has a fault happen.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use celeriac_testkit::{Proxy, Signal};

use super::servers::fail_over;
use super::site::{Site, finish};
use super::{postgres, refusals};
use crate::bench::cpu;
use crate::broker::Broker;
use crate::chaos::history::{NEVER, Span, now, sleep};
use crate::chaos::plan::{Fault, Kind, ROLLED_BACK, Target};

/// The seconds for which an isolated worker cannot connect after its connections have ended.
const ISOLATED: f64 = 3.0;
/// The seconds in which the processes of a worker follow its main process or its messenger.
const FOLLOW: f64 = 60.0;

/// Returns when it is over, and notes it.
pub fn inject(site: &Site, fault: Fault) -> Result<()> {
    let begun = now();
    match fault.target {
        Target::Worker(worker) => on_worker(site, fault, worker)?,
        Target::Node(node) => on_node(site, fault, node)?,
        _ if fault.is_refusal() || fault.kind == Kind::LockOut => refuse(site, fault)?,
        Target::Broker | Target::Store | Target::Limits => on_server(site, fault)?,
    }
    site.history()?.faults.push((fault, Span(begun, now())));
    Ok(())
}

fn on_worker(site: &Site, Fault { kind, seconds, .. }: Fault, worker: usize) -> Result<()> {
    let network = &site.networks[worker];
    match kind {
        Kind::Kill | Kind::KillMain | Kind::KillMessenger => {
            let Some((life, process)) = site.take(worker) else { return Ok(()) };
            let (killed, processes) = (now(), site.processes_of(life));
            if kind != Kind::Kill {
                let victim = if kind == Kind::KillMain { process.id() } else { cpu::messaging(process.id()) };
                processes.into_iter().filter(|one| one.id == victim).for_each(|one| one.kill());
                while !site.processes_of(life).is_empty() {
                    ensure!(now() < killed + FOLLOW, "processes have outlived their worker");
                    sleep(0.02);
                }
            }
            site.end(life, &process, true);
            if kind != Kind::Kill {
                site.history()?.lives[life].ended = killed;
            }
            sleep(seconds);
            site.start_worker(worker);
        }
        Kind::KillChild => kill_child(site, worker)?,
        Kind::Deploy => site.stop(worker, seconds, true),
        Kind::Freeze => {
            let Some((_, process)) = site.worker(worker) else { return Ok(()) };
            process.signal_group(Signal::STOP);
            sleep(seconds);
            process.signal_group(Signal::CONT);
        }
        Kind::Stall | Kind::Drop | Kind::Isolate | Kind::Cut => {
            let stall_new_ones = |is_stalled| {
                network
                    .proxies()
                    .for_each(|proxy| proxy.stall(matches!(kind, Kind::Stall | Kind::Isolate) && is_stalled));
            };
            stall_new_ones(true);
            let connections = network.connections();
            connections.iter().for_each(|connection| connection.hold(true));
            sleep(seconds);
            connections.iter().for_each(|one| if kind == Kind::Stall { one.hold(false) } else { one.cut() });
            sleep(if kind == Kind::Isolate { ISOLATED } else { 0.0 });
            stall_new_ones(false);
        }
        Kind::LosePower => network.broker[0].lose_power(),
        Kind::StallLog => {
            let pipe = site.worker(worker).and_then(|(life, _)| site.pipe(life));
            pipe.inspect(|pipe| pipe.stall(seconds));
        }
        Kind::ConsumeAnew => finish(&site.client(&["consume_anew"]))?,
        Kind::SetClock(offset) => drop(site.launcher.files.write("clock", format!("{offset:+}"))),
        _ => bail!("{kind:?} is no fault of a worker"),
    }
    Ok(())
}

/// Kills the process that has started a task last.
fn kill_child(site: &Site, worker: usize) -> Result<()> {
    let Some((life, _)) = site.worker(worker) else { return Ok(()) };
    let children = site.processes_of(life);
    let mut history = site.history()?;
    let runs = history.runs.values().flatten().filter(|run| run.life == life && history.death(run) == NEVER);
    let last = runs.max_by(|one, other| one.start.total_cmp(&other.start)).map(|run| run.pid);
    if let Some(child) = children.into_iter().find(|child| Some(child.id) == last) {
        history.killed.push((child.id, now()));
        child.kill();
    }
    Ok(())
}

fn on_node(site: &Site, Fault { kind, seconds, .. }: Fault, node: usize) -> Result<()> {
    let cluster = site.servers.cluster.as_ref().context("there is no cluster")?;
    if kind == Kind::Kill {
        cluster.nodes()[node].kill();
        sleep(seconds);
        cluster.nodes()[node].restart();
    } else {
        cluster.isolate(node);
        sleep(seconds);
        cluster.heal();
        cluster.nodes()[node].wait_until_ready();
    }
    Ok(())
}

fn on_server(site: &Site, fault @ Fault { kind, target, seconds }: Fault) -> Result<()> {
    if let Some(sentinels) = site.servers.sentinels.as_ref().filter(|_| target == Target::Limits) {
        if kind == Kind::Kill {
            let [master, replica] = sentinels.settled();
            master.kill();
            sentinels.wait_for(replica);
            master.restart();
        } else {
            sentinels.switch();
        }
        return Ok(());
    }
    let mut server = site.servers.server(target);
    let server = server.as_mut().context("there is no such server")?;
    match (kind, &mut *server) {
        (Kind::Restart | Kind::Kill, server) => {
            if kind == Kind::Kill {
                server.kill()
            } else {
                server.stop()
            }
            sleep(seconds);
            server.restart();
        }
        (Kind::Freeze, server) => {
            server.set_frozen(true);
            sleep(seconds);
            server.set_frozen(false);
        }
        (_, Broker::Postgres(primary)) if fault.replaces_broker() => {
            postgres::fail_over(site, fault, primary)?
        }
        (Kind::MoveSlot, Broker::Cluster(cluster)) => cluster.move_keys(Duration::from_secs_f64(seconds)),
        (Kind::Switchover, Broker::Cluster(cluster)) => cluster.switch_over(),
        (Kind::Failover, Broker::Cluster(cluster)) => cluster.rejoin(cluster.fail_over(|master| {
            master.kill();
            sleep(seconds);
        })),
        (Kind::Failover | Kind::Switchover | Kind::Rollback | Kind::MoveSlot, Broker::Redis(redis)) => {
            match kind {
                Kind::Switchover => site.servers.switch_over(redis),
                Kind::Rollback => *redis = fail_over(redis, ROLLED_BACK),
                _ => *redis = fail_over(redis, 0.0),
            }
            sleep(seconds);
            for network in &site.networks {
                let proxy =
                    if target == Target::Store { network.store.as_ref() } else { network.broker.first() };
                proxy.iter().for_each(|proxy| proxy.redirect(redis.port()));
            }
        }
        (Kind::DeleteQueue, server) => server.delete_queue(),
        _ => bail!("{kind:?} is no fault of this server"),
    }
    Ok(())
}

fn refuse(site: &Site, fault: Fault) -> Result<()> {
    // Otherwise the number of exits would only say how fast a worker starts.
    let _paused = site.pause_supervisor();
    refusals::refuse(&site.servers, fault, || {
        if fault.kind == Kind::LockOut {
            site.networks.iter().flat_map(|network| &network.broker).for_each(Proxy::cut);
        } else {
            // No task has ended yet, so the processes that send have no connection.
            site.open_gate()?;
        }
        sleep(fault.seconds);
        Ok(())
    })
}
