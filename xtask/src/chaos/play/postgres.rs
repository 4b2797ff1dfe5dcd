//! Failovers of PostgreSQL.

use std::sync::PoisonError;

use anyhow::{Context, Result};
use celeriac_testkit::Postgres;

use super::site::Site;
use crate::broker::Broker;
use crate::chaos::history::sleep;
use crate::chaos::plan::{Fault, Kind, ROLLED_BACK, Step, Target};

/// Starts the standby that a step needs. At the time of the fault, that would take longer than the backlog.
pub fn add_standby(site: &Site, step: &Step) {
    let Some(fault) = step.faults.iter().find(|fault| fault.replaces_broker()) else { return };
    let Some(Broker::Postgres(primary)) = &*site.servers.server(Target::Broker) else { return };
    let standby =
        if fault.kind == Kind::Rollback { primary.standby() } else { primary.synchronous_standby() };
    for second_host in site.networks.iter().filter_map(|network| network.broker.get(1)) {
        second_host.redirect(standby.port());
    }
    *site.servers.spare.lock().unwrap_or_else(PoisonError::into_inner) = Some(standby);
}

/// Has the standby take the place of the primary, which stays until the next standby starts.
pub fn fail_over(site: &Site, Fault { kind, seconds, .. }: Fault, primary: &mut Postgres) -> Result<()> {
    let mut spare = site.servers.spare.lock().unwrap_or_else(PoisonError::into_inner);
    let standby = spare.as_mut().context("there is no standby")?;
    match kind {
        Kind::Switchover => primary.set_read_only(true),
        Kind::Takeover => primary.freeze(),
        Kind::Rollback => {
            standby.catch_up_with(primary);
            standby.fall_behind();
            sleep(ROLLED_BACK);
            primary.crash();
        }
        _ => primary.crash(),
    }
    // Only a takeover has its seconds afterwards, as the time to notice it.
    let (before, after) = if kind == Kind::Takeover { (0.0, seconds) } else { (seconds, 0.0) };
    sleep(before);
    standby.promote();
    std::mem::swap(primary, standby);
    if !site.deployment.has_two_hosts {
        site.networks.iter().for_each(|network| network.broker[0].redirect(primary.port()));
    }
    sleep(after);
    Ok(())
}
