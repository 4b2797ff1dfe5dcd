//! A broker that loses its data, withdraws rights, or bills each command.

use std::time::{Duration, Instant};

use celeriac_testkit::{Redis, Signal, Vhost, eventually, rabbitmq};

use super::{LEADING, STANDING_BY, count, on_redis};
use crate::project::{DEADLINE, Project, stop};

const OVERDUE: &str =
    "from datetime import timedelta; add('daily', 86400, last_run_at=app.now() - timedelta(days=2))";

fn on(server: &Redis, schedule: &str) -> Project {
    let mut project = on_redis(schedule);
    project.broker = server.url(0);
    project
}

/// How often the server has run commands whose names begin with a text, also within scripts.
fn calls(server: &Redis, prefix: &str) -> u64 {
    let calls = |line: &str| {
        let (name, rest) = line.strip_prefix("cmdstat_")?.split_once(":calls=")?;
        rest.split(',').next()?.parse::<u64>().ok().filter(|_| name.starts_with(prefix) && name != "info")
    };
    server.cli(&["INFO", "commandstats"]).lines().filter_map(calls).sum()
}

#[test]
fn a_standby_restores_the_runs_and_pauses_that_redis_has_lost() {
    let server = Redis::start();
    let project = on(&server, &format!("{OVERDUE}; add('paused', 3600); add('often', 0.25)"));
    let leader = project.beat(LEADING);
    eventually(DEADLINE, "the run", || (project.entry("daily")["runs"] == 1).then_some(()));
    project.schedule(&["pause", "paused"]);
    project.wait_for_runs("often", 1);
    let reads = calls(&server, "smembers");
    let standby = project.beat(STANDING_BY);
    eventually(DEADLINE, "its read", || (calls(&server, "smembers") > reads + 1).then_some(()));
    leader.signal_group(Signal::KILL);
    server.cli(&["FLUSHDB"]);
    standby.wait_for_line("Restoring them", DEADLINE);
    standby.wait_for_line("Sending due task often", DEADLINE);
    stop(&standby);
    assert_eq!(
        (&project.entry("daily")["runs"], &project.entry("paused")["paused"]),
        (&1.into(), &true.into())
    );
    assert_eq!(count(&project.drain(), "daily"), 0);
}

#[test]
fn a_leader_that_loses_its_rights_on_rabbitmq_sends_with_a_warning() {
    let (vhost, mut project) = (Vhost::new(rabbitmq()), on_redis("add('often', 0.25)"));
    project.broker = vhost.user(".*", ".*", ".*");
    let beat = project.beat("Sending due task often");
    vhost.restrict_users("^(celery|amq.default)$");
    // RabbitMQ remembers the rights of an open channel.
    eventually(DEADLINE, "its connection", || (vhost.close_all_connections() > 0).then_some(()));
    beat.wait_for_line("WARNING/MainProcess] beat: Running standalone for now", DEADLINE);
    let sends = || beat.log().matches("Sending due task often").count();
    let before = sends();
    eventually(DEADLINE, "more runs", || (sends() > before + 4).then_some(()));
    stop(&beat);
    let messages = project.drain();
    assert!(messages.len() > before + 2, "{}", beat.log());
}

#[test]
fn a_leader_that_loses_its_rights_on_redis_hands_its_last_runs_to_celerys_scheduler() {
    let server = Redis::start();
    server.answers("ACL SETUSER beat on >word ~* &* +@all");
    let mut project = on(&server, &format!("{OVERDUE}; add('often', 0.25)"));
    project.broker = server.url(0).replace("redis://", "redis://beat:word@");
    let beat = project.beat("Sending due task often");
    let keys = "~celery ~celery??[369] ~_kombu.binding*.celery ~_kombu.binding_deadlines ~unacked*";
    server.answers(&format!("ACL SETUSER beat resetkeys {keys}"));
    beat.wait_for_line("WARNING/MainProcess] beat: Running standalone, so", DEADLINE);
    let sent = || server.cli(&["LLEN", "celery"]).trim().parse::<u64>().unwrap();
    let before = sent();
    eventually(DEADLINE, "more runs", || (sent() > before + 4).then_some(()));
    beat.kill();
    assert_eq!(count(&project.drain(), "daily"), 1);
}

/// A slow machine can only lower the counts.
#[test]
fn an_idle_instance_needs_about_one_script_a_second() {
    let server = Redis::start();
    let project = on(&server, "add('daily', 86400)");
    let leader = project.beat(LEADING);
    project.entry("daily");
    let standby = project.beat(STANDING_BY);
    let (start, before) = (Instant::now(), [calls(&server, "eval"), calls(&server, "")]);
    std::thread::sleep(Duration::from_secs(8));
    let [scripts, commands] = [calls(&server, "eval") - before[0], calls(&server, "") - before[1]];
    let most = 2 * start.elapsed().as_secs() + 10;
    assert!(scripts <= most && commands <= 5 * most, "{scripts} scripts, {commands} commands");
    [leader, standby].iter().for_each(stop);
}
