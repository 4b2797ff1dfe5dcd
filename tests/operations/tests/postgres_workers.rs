//! Workers and the monitor with PostgreSQL as their broker. The tests of dead workers, gossip, limits, resumable tasks and the
//! scheduler have further cases on it.

mod connections;
mod countdowns;
mod ends;
mod faults;
mod revokes;

use celeriac_testkit::{Process, eventually, postgres};

use crate::project::{DEADLINE, Program, Project, output, start, stop};

const APP: &str = include_str!("apps/postgres_workers.py");

fn worker(project: &Project, name: &str) -> Process {
    project.worker(Program::Celeriac, &["-c", "1", "-n", name])
}

fn database(project: &Project) -> &str {
    project.broker.rsplit('/').next().unwrap()
}

fn sql(project: &Project, statement: &str) -> String {
    postgres().sql(database(project), statement)
}

fn wait_for_no_tasks(project: &Project) {
    let count = "SELECT count(*) FROM celeriac.message WHERE task_id IS NOT NULL AND queue = 'celery'";
    eventually(DEADLINE, "all acknowledgements", || (sql(project, count) == "0").then_some(()));
}

#[test]
fn a_failed_task_is_kept_and_runs_again() {
    let project = Project::on_postgres(APP).with("SETTINGS", r#"{"celeriac_keep_failed": true}"#);
    let worker = worker(&project, "one@h");
    assert_eq!(project.in_app("fragile.apply_async(task_id='first'); print(ended('first'))"), "FAILURE");
    let list = || output(&project.line(Program::Celeriac, "failed list"));
    eventually(DEADLINE, "its copy", || list().contains("FileNotFoundError").then_some(()));
    project.release("mended");
    output(&project.line(Program::Celeriac, "failed retry first"));
    assert_eq!(project.wait_for_notes("fragile", 2), ["False", "True"]);
    assert!(!list().contains("FileNotFoundError"));
    stop(&worker);
}

#[test]
fn a_new_worker_gets_the_revokes_by_mingle_and_the_survivors_report_a_killed_leader() {
    let project = Project::on_postgres(APP);
    let leader = worker(&project, "leader@h");
    project.in_app("ask('revoke', task_id='unwanted')");
    let others = ["two@h", "three@h"]
        .map(|name| project.worker(Program::Celeriac, &["-c", "1", "-n", name, "-l", "debug"]));
    let revoked = "print(list(app.control.inspect(timeout=100, limit=3).revoked().values()))";
    assert_eq!(project.in_app(revoked), "[['unwanted'], ['unwanted'], ['unwanted']]");
    others[0].wait_for_line("three@h joined the party", DEADLINE);
    leader.kill();
    for other in &others {
        other.wait_for_line("missed heartbeat from leader@h", DEADLINE);
        assert_eq!(other.log().matches("missed heartbeat").count(), 1, "{}", other.log());
    }
}

#[test]
fn a_worker_warns_of_a_queue_with_the_other_order_and_changes_it() {
    let mut project = Project::on_postgres(APP);
    let warnings = ["lowest_first", "lowest_first", "highest_first"].map(|order| {
        project.variables.insert(
            "SETTINGS",
            r#"{"broker_transport_options": {"priority_order": "@"}}"#.replace('@', order),
        );
        let worker = worker(&project, "one@h");
        stop(&worker);
        worker.log().matches("lacks priority_order=lowest_first, but the queue").count()
    });
    assert_eq!(warnings, [0, 0, 1]);
    assert_eq!(sql(&project, "SELECT max_priority FROM celeriac.queue WHERE name = 'ranked'"), "9");
}

mod ci {
    use super::*;

    #[test]
    fn an_idle_worker_ends_although_the_broker_answers_nothing() {
        let project = Project::on_postgres(APP);
        let worker = worker(&project, "one@h");
        let mut psql = std::process::Command::new("psql");
        let locker = Process::start(psql.args([
            &project.broker,
            "-c",
            "BEGIN; LOCK celeriac.message; SELECT pg_sleep(600)",
        ]));
        let blocked = "SELECT count(*) > 0 FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'";
        eventually(DEADLINE, "a blocked poll", || (sql(&project, blocked) == "t").then_some(()));
        stop(&worker);
        assert!(worker.log().contains("the worker exits without it"), "{}", worker.log());
        drop(locker);
    }

    #[test]
    fn priorities_without_an_order_or_against_it_stop_the_start() {
        let app = "import json, os, celery\napp = celery.Celery('proj')\napp.conf.update(json.loads(os.environ['SETTINGS']))";
        let reversed = r#""broker_transport_options": {"priority_order": "highest_first"}"#;
        for (project, settings, reason) in [
            (Project::on_postgres(app), r#""task_default_priority": 3"#, "has not stated their order"),
            (
                Project::on_postgres(app),
                r#""task_routes": {"a.*": {"priority": 3}}"#,
                "has not stated their order",
            ),
            (Project::on_redis(app), reversed, "this broker only has lowest_first"),
        ] {
            let ended = project
                .with("SETTINGS", format!("{{{settings}}}"))
                .run(Program::Celeriac, &["-A", "proj", "worker"]);
            assert!(ended.code == Some(1) && ended.stderr.contains(reason), "{settings}: {}", ended.stderr);
        }
    }

    #[test]
    fn workflows_priorities_broadcasts_events_and_commands_need_no_other_server() {
        let mut project = Project::on_postgres(APP);
        project.backend = project.broker.replace("postgresql:", "db+postgresql+psycopg:");
        project.in_app("for rank in 1, 9, 0, 5: work.apply_async([rank], queue='ranked', priority=rank)");
        let one = project.worker(Program::Celeriac, &["-c", "1", "-n", "one@h", "-E"]);
        assert_eq!(project.wait_for_notes("work", 4), ["9", "5", "1", "0"]);

        let two = project.worker(Program::Celeriac, &["-c", "1", "-n", "two@h", "-E"]);
        two.wait_for_line("mingle: sync with 1 nodes", DEADLINE);
        let events = start(&project.line(Program::Celeriac, "events --dump"), "heartbeat");
        let workflow = "chord([work.s(1) | work.s(), work.s(2)], work.s())().get(timeout=100)";
        assert_eq!(project.in_app(&format!("print({workflow})")), "[1, 2]");
        events.wait_for_line("task succeeded", DEADLINE);

        let ping = "print(sorted(app.control.inspect(timeout=100, limit=2).ping()))";
        assert_eq!(
            project.in_app(&format!("work.apply_async(['all'], exchange='all', routing_key='all')\n{ping}")),
            "['one@h', 'two@h']"
        );
        assert_eq!(project.wait_for_notes("work", 10)[8..], ["all", "all"]);
        [&one, &two].into_iter().for_each(stop);
    }
}
