//! Instances whose entries differ: releases, stages and hosts.

use celeriac_testkit::{Process, eventually};
use serde_json::Value;

use super::{LEADING, count, on_rabbitmq, on_redis};
use crate::project::{DEADLINE, Program, Project, start, stop};

/// Two entries whose argument is the variable `FORM`. Only an operator runs the second.
const FORMS: &str = "
add('often', 0.25, args=[os.environ.get('FORM')])
add('rare', 3600, args=['rare ' + os.environ.get('FORM', '')])
app.conf.task_routes = [lambda *_, **__: {'queue': os.environ.get('STAGE', 'celery')}]";

fn instance(project: &Project, form: &str, variables: &[(&str, &str)]) -> Process {
    let mut command = project.line(Program::Celeriac, &format!("beat -l info -s {form}"));
    start(command.env("FORM", form).envs(variables.iter().copied()), "Sending due task often")
}

fn sends(instance: &Process) -> u64 {
    instance.log().matches("Sending due task often").count() as u64
}

fn wait_for_sends(instance: &Process) {
    let wanted = sends(instance) + 4;
    eventually(DEADLINE, "more runs", || (sends(instance) >= wanted).then_some(()));
}

fn states(project: &Project) -> Vec<Value> {
    let often = project.list().into_iter().filter(|entry| entry["name"] == "often");
    let mut states: Vec<_> = often.map(|mut entry| entry["state"].take()).collect();
    states.sort_by_key(Value::to_string);
    states
}

#[test]
fn the_newest_form_of_an_entry_runs_and_an_older_one_replaces_it() {
    for (project, most_repeated) in [(on_redis(FORMS), 0), (on_rabbitmq(FORMS), 1)] {
        let (old, new) = (instance(&project, "old", &[]), instance(&project, "new", &[]));
        old.wait_for_line("Leaving \"often\" to an instance that has a newer form", DEADLINE);
        eventually(DEADLINE, "both forms", || (states(&project) == ["active", "superseded"]).then_some(()));
        project.schedule(&["run", "rare"]);
        new.wait_for_line("Sending due task rare", DEADLINE);
        wait_for_sends(&new);
        new.kill();
        wait_for_sends(&old);
        project.schedule(&["pause", "often"]);
        let runs = project.list().iter().filter_map(|entry| entry["runs"].as_u64()).max().unwrap();
        stop(&old);
        let messages = project.drain();
        let sent = count(&messages, "old") + count(&messages, "new");
        assert!((runs..=runs + most_repeated).contains(&sent), "{runs} runs: {messages:?}");
        assert_eq!([count(&messages, "rare old"), count(&messages, "rare new")], [0, 1]);
    }
}

#[test]
fn stages_and_separate_entries_all_run() {
    let project = on_redis(FORMS);
    let all = [
        instance(&project, "production", &[]),
        instance(&project, "staging", &[("STAGE", "staging")]),
        instance(&project, "host", &[("CELERIAC_BEAT_SEPARATE", "other, often")]),
    ];
    all.iter().for_each(wait_for_sends);
    assert_eq!(states(&project), ["active"; 3]);
    assert!(all.iter().all(|instance| instance.log().contains(LEADING)));

    let of_stage = |stage, line| Process::start(project.line(Program::Celeriac, line).env("STAGE", stage));
    let paused_queues = || -> Vec<_> {
        let paused = project.list().into_iter().filter(|entry| entry["paused"] == true);
        paused.map(|entry| entry["queue"].clone()).collect()
    };
    for line in ["schedule pause often", "schedule run rare"] {
        let refused = of_stage("review", line);
        assert!(!refused.wait(DEADLINE).success() && refused.log().contains("which this app does not name"));
    }
    assert!(paused_queues().is_empty());
    assert!(of_stage("staging", "schedule pause often").wait(DEADLINE).success());
    assert_eq!(paused_queues(), ["staging"]);
}
