//! Invalid and forged messages on the cluster's exchange.

use celeriac_testkit::{Process, Signal, eventually, rabbitmq};

use super::watch::{agree, three, told_once, watched_by};
use super::{ours, python};
use crate::project::DEADLINE;

/// Asks the leader for a beat, and publishes forged messages.
const LIES: &str = include_str!("../scripts/cluster_watch_hostile_lies.py");

/// The number of cluster messages that a worker has ignored.
fn ignored(worker: &Process) -> u64 {
    worker.signal(Signal::USR1);
    let line = worker.wait_for_line("ignored_cluster", DEADLINE);
    let (_, count) = line.split_once("ignored_cluster ").unwrap();
    count.split(',').next().and_then(|count| count.parse().ok()).unwrap()
}

#[test]
fn lies_are_ignored_counted_and_take_over_nothing() {
    let vhost = rabbitmq().vhost();
    let names = ["w1", "w2", "w3"];
    let workers = three(&vhost, &[]);
    let lead = agree(&vhost, &names, 3);
    let watchers = ["w1@test", "w2@test"];
    watched_by(&vhost, &names, &watchers);
    let sent: usize = python(&vhost, LIES).trim().parse().unwrap();
    assert!(sent > 500, "{sent}");
    // Workers handle messages in order, so the new worker appears after the forged messages.
    let last = ours(&vhost, "w4", &[]);
    assert_eq!(agree(&vhost, &["w1", "w2", "w3", "w4"], 4), lead);
    watched_by(&vhost, &names, &watchers);
    told_once(&workers, "w4@test joined the party");
    for worker in &workers {
        let log = worker.log();
        for trouble in [
            "panicked",
            "missed heartbeat",
            "liar@test joined",
            "m1@test joined",
            "fake@test joined",
            "@test left",
            "following liar@test",
            "Connection to broker lost",
            "liar@test.1 elected",
        ] {
            assert!(!log.contains(trouble), "{trouble}: {log}");
        }
        assert!(log.contains("gossip: ignored"), "{log}");
        // Not every ignored message is logged.
        assert!(
            log.lines().filter(|line| line.contains("WARN") && line.contains("gossip: ignored")).count() < 40,
            "{log}"
        );
        let count = ignored(worker);
        assert!(count > 100, "{count}");
        assert_eq!(worker.exit_status(), None);
    }
    drop(last);
    eventually(DEADLINE, "the last is missed", || {
        workers.iter().all(|worker| worker.log().contains("missed heartbeat from w4@test")).then_some(())
    });
}
