//! Who is there, who leads, who is lost, and what is revoked.

use anyhow::{Result, ensure};
use celeriac_testkit::{Process, Signal, eventually};

use super::mixed::{DEADLINE, MixedCluster, name};
use crate::launcher::stop;

const ELECTIONS: usize = 5;

/// Three workers know each other. One wins each election. When the lead is killed, the next one of the other version
/// leads, and all miss it; one that ends says so.
pub fn roster(cluster: &MixedCluster<'_>) -> Result<()> {
    let workers = [1, 2, 3].map(|number| {
        let worker = cluster.worker(number, &[]);
        cluster.lead(&[number], number);
        // Otherwise the leader may name the third worker, which has its own version.
        if number == 2 {
            cluster.wait_until_watching(number);
        }
        worker
    });
    ensure!(cluster.lead(&[1, 2, 3], 3) == name(1), "the first worker does not lead");
    elections(cluster, &workers)?;
    let [first, second, third] = workers;
    first.kill();
    ensure!(cluster.lead(&[2, 3], 2) == name(2), "the second worker does not lead");
    for worker in [&second, &third] {
        worker.wait_for_line(&format!("missed heartbeat from {}", name(1)), DEADLINE);
    }
    third.signal(Signal::TERM);
    second.wait_for_line(&format!("{} left", name(3)), DEADLINE);
    cluster.lead(&[2], 1);
    // It comes back as another process, which is told to a lead of the other version.
    let again = cluster.worker(1, &[]);
    ensure!(cluster.lead(&[1, 2], 2) == name(2), "the lead changed without a reason");
    stop(&again)?;
    stop(&second)
}

fn elections(cluster: &MixedCluster<'_>, workers: &[Process]) -> Result<()> {
    let count = |text: &str| workers.iter().map(|worker| worker.log().matches(text).count()).sum::<usize>();
    for round in 0..ELECTIONS {
        cluster.elect(&format!("e{round}"))?;
        eventually(DEADLINE, "every worker knows who won", || {
            let decided =
                count(&format!("I won the election 'e{round}'")) + count(&format!("elected for 'e{round}'"));
            (decided >= workers.len()).then_some(())
        });
    }
    eventually(DEADLINE, "the winners run their tasks", || {
        (count(" succeeded in ") >= ELECTIONS).then_some(())
    });
    let (won, ran) = (count("I won the election"), count(" succeeded in "));
    ensure!((won, ran) == (ELECTIONS, ELECTIONS), "{ELECTIONS} elections, {won} winners, {ran} tasks");
    Ok(())
}

/// Who joins learns what was revoked before, from a worker of the other version, and all hear what is revoked later.
pub fn revokes(cluster: &MixedCluster<'_>) -> Result<()> {
    let first = cluster.worker(1, &[]);
    cluster.lead(&[1], 1);
    cluster.run(&["control", "revoke", "before"])?;
    let second = cluster.worker(2, &[]);
    knows(cluster, &[2], &["before"]);
    cluster.run(&["control", "revoke", "later", "--destination", &name(2)])?;
    let third = cluster.worker(3, &[]);
    knows(cluster, &[1, 2, 3], &["before", "later"]);
    [first, second, third].iter().try_for_each(stop)
}

/// Waits until each of these workers knows that these ids are revoked, and no others.
fn knows(cluster: &MixedCluster<'_>, numbers: &[usize], ids: &[&str]) {
    eventually(DEADLINE, &format!("workers {numbers:?} know that {ids:?} are revoked"), || {
        let answers = cluster.inspect("revoked", numbers).ok()?;
        let all = answers.values().all(|revoked| {
            let mut known: Vec<_> =
                revoked.as_array().into_iter().flatten().filter_map(|id| id.as_str()).collect();
            known.sort_unstable();
            known == ids
        });
        (all && answers.len() == numbers.len()).then_some(())
    });
}
