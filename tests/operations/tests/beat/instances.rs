//! Several instances: takeovers, restarts, deploys.

use std::collections::HashSet;
use std::time::{SystemTime, UNIX_EPOCH};

use celeriac_testkit::{Signal, eventually};
use serde_json::{Value, json};

use super::{LEADING, STANDING_BY, count, on_rabbitmq, on_redis, on_sqlite};
use crate::project::{DEADLINE, Program, Project, start, stop};

const OFTEN: &str = "add('often', 0.25)";

/// Waits until all runs that are due by now are sent, and returns that time.
fn wait_until_current(project: &Project) -> f64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs_f64();
    eventually(DEADLINE, "the runs until now", || {
        let code = format!("print(micros({}) > {now} * 10**6)", project.entry("often")["next_run"]);
        (project.in_app(&code) == "True").then_some(now)
    })
}

/// The first leader is killed, the second is frozen and comes back (RedBeat's report 127), the third ends.
fn no_takeover_loses_a_run(project: &Project, most_repeated: usize) {
    let first = project.beat(LEADING);
    let second = project.beat(STANDING_BY);
    project.wait_for_runs("often", 1);
    let before = json!([project.entry("often")]);
    project.wait_for_runs("often", 2);
    first.kill();
    second.wait_for_line(LEADING, DEADLINE);
    // What is due before an instance starts would be a missed run to it.
    wait_until_current(project);
    let third = project.beat(STANDING_BY);
    second.signal_group(Signal::STOP);
    third.wait_for_line(LEADING, DEADLINE);
    second.signal_group(Signal::CONT);
    eventually(DEADLINE, "the return", || (second.log().matches(STANDING_BY).count() > 1).then_some(()));
    stop(&third);
    let until = wait_until_current(project);
    stop(&second);
    let tally = project.in_app(&format!("print(json.dumps(tally(json.loads('{before}'), {until})))"));
    let tally: Value = serde_json::from_str(&tally).unwrap();
    assert!(tally["due"].as_u64() > Some(12) && tally["missing"] == 0, "{tally}");
    assert!(tally["repeated"].as_array().unwrap().len() <= most_repeated, "{tally}");
}

#[test]
fn takeovers_on_redis() {
    no_takeover_loses_a_run(&on_redis(OFTEN), 0);
}

#[test]
fn takeovers_on_postgres() {
    no_takeover_loses_a_run(&Project::on_postgres(super::APP).with("SCHEDULE", OFTEN), 0);
}

#[test]
fn takeovers_on_rabbitmq() {
    // The kill and the freeze may each come within a publish.
    no_takeover_loses_a_run(&on_rabbitmq(OFTEN), 2);
}

/// A process that is frozen within a transaction would block the file.
#[test]
fn a_takeover_on_sqlite() {
    let project = on_sqlite(OFTEN);
    let (first, second) = (project.beat(LEADING), project.beat(STANDING_BY));
    project.wait_for_runs("often", 2);
    first.kill();
    second.wait_for_line("Sending due task often", DEADLINE);
    stop(&second);
    let messages = project.drain();
    assert_eq!(messages.iter().collect::<HashSet<_>>().len(), messages.len());
    assert_eq!(project.entry("often")["runs"], messages.len());
}

#[test]
fn an_instance_whose_python_is_frozen_steps_back_and_one_whose_messenger_dies_goes_on() {
    let project = on_redis(OFTEN);
    let (first, second) = (project.beat(LEADING), project.beat(STANDING_BY));
    first.signal(Signal::STOP);
    second.wait_for_line("Sending due task often", DEADLINE);
    first.signal(Signal::CONT);
    first.wait_for_line(STANDING_BY, DEADLINE);
    stop(&second);
    let all = celeriac_testkit::Marked::find("CELERY_BROKER_URL", &project.broker);
    all.into_iter().filter(|process| process.parent == first.id()).for_each(|messenger| messenger.kill());
    first.wait_for_line("The messenger has ended", DEADLINE);
    project.wait_for_runs("often", 2);
    stop(&first);
    assert_eq!(project.entry("often")["runs"], project.drain().len());
}

/// Celery's report 1876: two entries fire, and beat is killed.
#[test]
fn last_runs_survive_the_death_of_all_instances() {
    let due = "from datetime import timedelta\n\
               for name in 'ab': add(name, 3600, last_run_at=app.now() - timedelta(hours=2))\n\
               add('often', 0.25)";
    for project in [on_redis(due), on_rabbitmq(due), on_sqlite(due)] {
        let first = project.beat(LEADING);
        eventually(DEADLINE, "both runs", || {
            ["a", "b"].iter().all(|name| project.entry(name)["runs"] == 1).then_some(())
        });
        first.kill();
        let second = project.beat("Sending due task often");
        project.wait_for_runs("often", 2);
        stop(&second);
        let messages = project.drain();
        assert_eq!([count(&messages, "a"), count(&messages, "b")], [1, 1], "{}", project.broker);
    }
}

#[test]
fn versions_and_apps_silence_and_double_nothing() {
    for mut project in [on_redis(""), on_rabbitmq("")] {
        let mut started = Vec::new();
        for (app, own) in [("proj", "old"), ("proj", "new"), ("other", "other's")] {
            let common =
                if app == "proj" { "add('common', 0.25)" } else { "add('common', 0.25, args=['same name'])" };
            project.variables.insert("SCHEDULE", format!("{common}; add(\"{own}\", 0.25)"));
            started.push(start(project.line(Program::Celeriac, "beat -l info").env("NAME", app), LEADING));
        }
        for name in ["old", "new", "other's"] {
            project.wait_for_runs(name, 8);
        }
        let listed = |project: &Project| {
            project.list().into_iter().filter(|entry| entry["app"] == "proj").collect::<Vec<_>>()
        };
        assert_eq!(
            listed(&project).iter().map(|entry| &entry["name"]).collect::<Vec<_>>(),
            ["common", "new", "old"]
        );
        stop(&started[0]);
        eventually(DEADLINE, "the end of the old version", || (listed(&project).len() == 2).then_some(()));
        project.wait_for_runs("new", 1);
        started[1..].iter().for_each(stop);
        let (messages, entries) = (project.drain(), listed(&project));
        assert_eq!(entries.iter().map(|entry| &entry["name"]).collect::<Vec<_>>(), ["common", "new"]);
        assert_eq!(entries[0]["runs"], count(&messages, "common"));
        assert!(count(&messages, "same name") >= 8 && count(&messages, "common") >= 8);
        assert_eq!(messages.iter().map(|(_, id)| id).collect::<HashSet<_>>().len(), messages.len());
    }
}

#[test]
fn every_worker_may_have_a_scheduler() {
    let project = on_rabbitmq(OFTEN);
    let worker = |options, line| {
        start(&project.line(Program::Celeriac, &format!("worker -B -l info -c 1 {options}")), line)
    };
    let (first, second) = (worker("-n a@h", LEADING), worker("-n b@h -P gevent", STANDING_BY));
    project.wait_for_runs("often", 4);
    stop(&first);
    second.wait_for_line("INFO/Beat] Scheduler: Sending due task often (tick)", DEADLINE);
    project.schedule(&["pause", "often"]);
    let succeeded = || (first.log() + &second.log()).matches(" succeeded in ").count();
    eventually(DEADLINE, "all tasks", || (project.entry("often")["runs"] == succeeded()).then_some(()));
    stop(&second);
}

mod ci {
    use super::*;

    #[test]
    fn two_instances_send_each_run_once_although_one_is_killed() {
        let project = on_redis(OFTEN);
        // The second one leads at once if the first one stalls.
        let (first, second) = (project.beat("Sending due task often"), project.beat("beat: "));
        eventually(DEADLINE, "its role", || {
            [LEADING, STANDING_BY].into_iter().find(|role| second.log().contains(*role))
        });
        first.kill();
        second.wait_for_line("Sending due task often", DEADLINE);
        project.wait_for_runs("often", 2);
        stop(&second);
        let messages = project.drain();
        assert_eq!(messages.iter().collect::<HashSet<_>>().len(), messages.len());
        assert_eq!(project.entry("often")["runs"], messages.len());
    }
}
