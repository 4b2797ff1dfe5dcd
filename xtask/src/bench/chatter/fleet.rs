//! Leads one fleet through its storms, and judges them.

use anyhow::{Result, ensure};

use super::contender::Contender;
use super::meter::Meter;
use super::plan::{Fleet, Plan};
use super::profile::Profile;
use super::report::{Report, Row};
use super::rest;
use super::storms::{self, Storm};
use super::swarm::Swarm;

/// Plays the storms in their order, until the fleet does not get over one. `revokes` comes last, with new workers and a
/// new broker.
pub fn play(plan: &Plan, fleet: &Fleet, report: &mut Report) {
    let title = format!("{} on {} x {}", fleet.contender.name(), fleet.broker, fleet.size);
    println!("{title}");
    let mut steps: Vec<(&str, Storm)> = vec![("start", storms::start)];
    for &name in &fleet.storms {
        match name {
            "rest" => steps.push((name, rest::measure)),
            "long" => steps.push((name, storms::long)),
            "freeze" => steps.push((name, storms::freeze)),
            "cut" => steps.push((name, storms::cut)),
            "deploy" => steps.push((name, storms::deploy)),
            "crash" => steps.extend([(name, storms::crash as Storm), ("refill", storms::start)]),
            "kill" => steps.extend([(name, storms::kill as Storm), ("regrow", storms::start)]),
            "elect" => steps.push((name, storms::elect)),
            _ => {}
        }
    }
    let mut series = if fleet.storms == ["revokes"] { Vec::new() } else { vec![steps] };
    if fleet.storms.contains(&"revokes") {
        series.push(vec![("revokes", storms::revokes)]);
    }
    for mut steps in series {
        // The client has no key.
        if fleet.contender != Contender::Signed {
            steps.push(("tasks", storms::tasks));
        }
        let rows = report.rows.len();
        let outcome = Swarm::new(plan, fleet, steps[0].0).and_then(|mut swarm| {
            steps.iter().try_for_each(|&(name, storm)| step(&mut swarm, name, storm, &title, report))
        });
        // A fleet that cannot start fares no better with revokes.
        let is_hopeless = outcome.is_err() && report.rows.len() <= rows + 1;
        report.note(&title, outcome, fleet.contender.is_judged());
        if is_hopeless {
            return;
        }
    }
}

/// Plays one storm. Fails if the fleet is of no more use.
fn step(
    swarm: &mut Swarm<'_>,
    name: &'static str,
    storm: Storm,
    title: &str,
    report: &mut Report,
) -> Result<()> {
    let contender = swarm.fleet.contender;
    // The banner lists the tasks.
    if name == "long" && !swarm.alive().take(1).any(|worker| worker.process.log().contains("tasks.sleep")) {
        println!("  long: left out, because this program has no task `tasks.sleep`");
        return Ok(());
    }
    let (mut row, mut meter) = (Row::new(swarm.fleet, name), Meter::start(swarm));
    let outcome = storm(swarm, &mut meter, &mut row);
    if outcome.is_err() {
        meter.resume();
    }
    meter.put(swarm, &mut row);
    println!("  {row}");
    if outcome.is_err() {
        // Otherwise an overloaded Redis would not answer.
        swarm.kill_all();
    }
    if name != "tasks" {
        Profile::read(&swarm.server).print_since(&meter.profile, swarm.fleet.size);
    }
    report.note(&format!("{title}, {name}"), judge(&row), contender.is_judged());
    report.rows.push(row);
    outcome.map_err(|error| error.context(name))
}

fn judge(row: &Row) -> Result<()> {
    let (ran, lost) = (row.figure("ran").unwrap_or(0.0), row.figure("wrongly lost").unwrap_or(0.0));
    ensure!(row.storm != "revokes" || ran == 0.0, "{ran} revoked tasks have run");
    ensure!(lost == 0.0, "{lost} live workers were reported lost");
    Ok(())
}
