//! Workers of a Python app mingle, gossip and elect.

use celeriac::App;
use celeriac_testkit::{Process, eventually};

use crate::project::{DEADLINE, Program, Project, output, stop};
use crate::python_project;

fn worker(project: &Project, name: &str, options: &[&str]) -> Process {
    project.worker(Program::Celeriac, &[&["-n", name, "-c", "1", "-l", "debug"], options].concat())
}

/// Starts three workers, and waits until each knows the others. The first one leads.
fn party(project: &Project) -> [Process; 3] {
    let names = ["one@h", "two@h", "three@h"];
    let workers = names.map(|name| worker(project, name, &[]));
    for (worker, own) in workers.iter().zip(names) {
        for other in names.into_iter().filter(|name| *name != own) {
            worker.wait_for_line(&format!("{other} joined the party"), DEADLINE);
        }
    }
    workers
}

/// The reply of one worker to `inspect` or `control`.
fn ask(project: &Project, name: &str, words: &[&str]) -> String {
    output(project.command(Program::Celeriac, &["-A", "proj"]).args(words).args(["-d", name, "-t", "60"]))
}

#[test]
fn a_new_worker_learns_a_revoke_by_mingle() {
    let project = python_project();
    // Gossip would bring the revoke too.
    let first = worker(&project, "first@h", &["--without-gossip"]);
    ask(&project, "first@h", &["control", "revoke", "unwanted"]);
    let second = worker(&project, "second@h", &["--without-gossip"]);
    eventually(DEADLINE, "the revoke", || {
        ask(&project, "second@h", &["inspect", "revoked"]).contains("unwanted").then_some(())
    });
    stop(&first);
    project.in_app("add.apply_async([1, 1], task_id='unwanted')\noutcome(add.delay(2, 2))");
    second.wait_for_line("Discarding revoked task: proj.add[unwanted]", DEADLINE);
    stop(&second);
    assert_eq!(project.notes("add"), ["2+2"]);
}

#[test]
fn gossip_reports_a_killed_leader_and_a_worker_that_leaves() {
    let project = python_project();
    let [one, two, three] = party(&project);
    one.kill();
    for worker in [&two, &three] {
        worker.wait_for_line("missed heartbeat from one@h", DEADLINE);
    }
    stop(&three);
    two.wait_for_line("three@h left", DEADLINE);
    stop(&two);
}

#[tokio::test]
async fn an_election_has_one_winner_who_sends_its_task() {
    let project = python_project();
    let workers = party(&project);
    let client = App::builder("client").broker(&project.broker).build().unwrap();
    let action =
        serde_json::from_str(r#"{"task": "proj.add", "args": [3, 4], "kwargs": {}, "options": {}}"#).unwrap();
    client.control().election("vote", "task", Some(action)).await.unwrap();
    let have_won = workers.each_ref().map(|worker| {
        eventually(DEADLINE, "a decision", || {
            let log = worker.log();
            let has_won = log.contains("I won the election 'vote'");
            (has_won || log.contains("elected for 'vote'")).then_some(has_won)
        })
    });
    assert_eq!(have_won.iter().filter(|has_won| **has_won).count(), 1);
    project.wait_for_notes("add", 1);
    workers.iter().for_each(stop);
    assert_eq!(project.notes("add"), ["3+4"]);
}
