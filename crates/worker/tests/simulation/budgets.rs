//! Plays each storm with two sizes, and fails if a worker's cost grows with the fleet or leaves its budget.

use std::collections::BTreeSet;
use std::env;

use super::meter::Cost::{self, Connections, Deliveries, Kilobytes, News, Requests, WakeUps};
use super::storms::{self, MINUTE, Report, Storm, part, total};
use super::system;

const COSTS: [Cost; 6] = [Requests, Deliveries, Kilobytes, News, Connections, WakeUps];

/// What a worker may cost on average in the minute of a storm. The news are bytes for each worker of the fleet.
#[rustfmt::skip]
const BUDGETS: [(Storm, [f64; 6]); 11] = [
    //                  requests  deliveries  kB       news    connections  wake-ups
    (Storm::Rest,      [40.0,     80.0,       35.0,    0.0,    0.0,         200.0]),
    (Storm::LongTasks, [90.0,     95.0,       40.0,    0.0,    0.0,         620.0]),
    (Storm::Crowd,     [9.5,      4.5,        5.3,     0.0,    0.05,        9.5]),
    (Storm::Start,     [60.0,     75.0,       30.0,    300.0,  2.0,         170.0]),
    (Storm::NoReturns, [60.0,     75.0,       30.0,    300.0,  2.0,         170.0]),
    (Storm::Revokes,   [115.0,    150.0,      6600.0,  480.0,  2.6,         330.0]),
    (Storm::Deploy,    [95.0,     130.0,      42.0,    700.0,  2.0,         290.0]),
    (Storm::Kill,      [70.0,     65.0,       23.0,    160.0,  0.3,         580.0]),
    (Storm::Cut,       [95.0,     62.0,       32.0,    50.0,   2.4,         500.0]),
    (Storm::Freeze,    [55.0,     60.0,       24.0,    0.0,    0.0,         650.0]),
    (Storm::Lag,       [75.0,     88.0,       37.0,    0.0,    0.0,         620.0]),
];

/// By chance, the larger fleet may exceed the cost of the smaller one by this share of the budget.
const NOISE: f64 = 0.1;

/// Set for the process that plays a storm, to its row, its size and whether the app sets `celeriac_keep_revokes`.
const PLAYS: &str = "CELERIAC_TEST_PLAYS_STORM";

/// Plays the storm that this process was started for, if any, and prints its report.
pub fn play_if_asked() {
    let Ok(asked) = env::var(PLAYS) else { return };
    let [row, size, keeps_revokes] = asked.split(' ').collect::<Vec<_>>()[..] else { panic!("{asked}") };
    let (storm, size) = (BUDGETS[row.parse::<usize>().unwrap()].0, size.parse().unwrap());
    super::exit_on_panic();
    system::run(super::number_in("SEED").unwrap_or(0), false, async || {
        let Report { costs, unrest, broken } = storms::play(storm, size, keeps_revokes == "true").await;
        costs.iter().for_each(|((cost, kind), sum)| println!("\ncost\t{}\t{kind}\t{sum}", *cost as usize));
        broken.iter().for_each(|rule| println!("broken\t{rule}"));
        println!("unrest\t{unrest}");
        // Dropping a thousand workers takes long.
        std::process::exit(0);
    });
}

fn play(row: usize, size: usize, keeps_revokes: bool) -> Report {
    let output = super::play_apart(PLAYS, &format!("{row} {size} {keeps_revokes}"));
    assert!(output.status.success(), "size {size}: {}", String::from_utf8_lossy(&output.stderr));
    let mut report = Report::default();
    for line in String::from_utf8_lossy(&output.stdout).lines() {
        match line.split('\t').collect::<Vec<_>>()[..] {
            ["cost", cost, kind, sum] => {
                let cost = COSTS[cost.parse::<usize>().unwrap()];
                report.costs.insert((cost, kind.to_owned()), sum.parse().unwrap());
            }
            ["broken", rule] => report.broken.push(format!("size {size}: {rule}")),
            ["unrest", seconds] => report.unrest = seconds.parse().unwrap(),
            _ => {}
        }
    }
    assert!(!report.costs.is_empty(), "nothing is counted");
    report
}

fn check(storm: Storm, sizes: [usize; 2], keeps_revokes: bool) {
    let sizes = [sizes[0], super::number_in("SIZE").map_or(sizes[1], |size| size as usize)];
    let row = BUDGETS.iter().position(|(other, _)| *other == storm).unwrap();
    let reports = sizes.map(|size| play(row, size, keeps_revokes));
    let mut broken: Vec<_> = reports.iter().flat_map(|report| report.broken.clone()).collect();
    println!("{:<24}{:>10}{:>10}{:>10}", format!("{storm:?}"), sizes[0], sizes[1], "budget");
    println!("{:<24}{:>10}{:>10}", "Seconds of unrest", reports[0].unrest, reports[1].unrest);
    for (cost, budget) in COSTS.into_iter().zip(BUDGETS[row].1) {
        let [small, large] = reports.each_ref().map(|report| total(&report.costs, cost));
        println!("{:<24}{small:>10.2}{large:>10.2}{budget:>10}", format!("{cost:?}"));
        let kinds = reports.iter().flat_map(|report| report.costs.keys()).filter(|(of, _)| *of == cost);
        for key in kinds.collect::<BTreeSet<_>>() {
            let [small, large] = reports.each_ref().map(|report| report.costs.get(key).unwrap_or(&0.0));
            println!("  {:<22}{small:>10.2}{large:>10.2}", key.1);
        }
        if small.max(large) > budget {
            broken.push(format!("{cost:?}: {:.2} exceed the budget of {budget}", small.max(large)));
        }
        // Each worker must hear the changes of the roster. The leader sends few a second, however large the fleet is.
        let changes = reports.each_ref().map(|report| part(&report.costs, Deliveries, "change"));
        let news = if matches!(cost, Deliveries | WakeUps) { changes[1] - changes[0] } else { 0.0 };
        // Heartbeats begin when a fleet has settled, so one that settles sooner has more of them in its minute.
        let sooner = f64::from(reports[0].unrest.saturating_sub(reports[1].unrest)) / f64::from(MINUTE);
        let heartbeats = reports.each_ref().map(|report| part(&report.costs, cost, "worker.heartbeat"));
        let at_rest = (heartbeats[1] - heartbeats[0]).clamp(0.0, BUDGETS[0].1[cost as usize] * sooner);
        if large > small + news + at_rest + budget * NOISE {
            broken.push(format!("{cost:?} grow from {small:.2} to {large:.2}"));
        }
    }
    assert!(broken.is_empty(), "{storm:?}:\n{}", broken.join("\n"));
}

macro_rules! storms {
    ($sizes:expr) => {
        storms! {
            $sizes,
            a_fleet_at_rest: Rest,
            long_tasks: LongTasks,
            a_joint_start: Start,
            a_joint_start_without_returns: NoReturns,
            a_joint_start_with_revokes: Revokes,
            a_rolling_deploy: Deploy,
            half_the_fleet_killed: Kill,
            all_connections_cut: Cut,
            a_frozen_broker: Freeze,
            a_lagging_broker: Lag
        }
    };
    ($sizes:expr, $($name:ident: $storm:ident),*) => {
        $(#[test]
        fn $name() {
            super::check(super::Storm::$storm, $sizes, false);
        })*
    };
}

fn check_with_kept_revokes(sizes: [usize; 2]) {
    let storms = [Storm::Rest, Storm::Start, Storm::Revokes, Storm::Deploy, Storm::Cut];
    storms.into_iter().for_each(|storm| check(storm, sizes, true));
}

mod ci {
    storms!([10, 30]);
    storms!([50, 400], a_task_beside_many_others: Crowd);

    #[test]
    fn kept_revokes_stay_within_the_budgets() {
        super::check_with_kept_revokes([10, 30]);
    }
}

mod long {
    storms!([30, 1000]);
    storms!([100, 1000], a_task_beside_many_others: Crowd);

    #[test]
    fn kept_revokes_stay_within_the_budgets() {
        super::check_with_kept_revokes([30, 1000]);
    }
}
