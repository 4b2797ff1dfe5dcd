//! `celeriac_keep_revokes`: revokes outlast all workers.

use celeriac_testkit::{Process, Signal, eventually, workspace_root};

use crate::project::{DEADLINE, Program, Project, redis_cli, stop};
use crate::signing::with_keys;

const APP: &str = include_str!("apps/kept_revokes.py");

fn on_both_brokers(test: impl Fn(Project)) {
    let package = workspace_root().join("python").display().to_string();
    for on in [Project::on_rabbitmq, Project::on_redis] {
        test(on(APP).with("PYTHONPATH", &package));
    }
}

fn on_each_broker(test: impl Fn(Project)) {
    on_both_brokers(&test);
    test(Project::on_postgres(APP));
}

fn worker(project: &Project, name: &str) -> Process {
    project.worker(Program::Celeriac, &["-c", "1", "-n", name])
}

fn kill(worker: Process) {
    worker.signal_group(Signal::KILL);
    worker.wait(DEADLINE);
}

/// Runs a script that imports the package before Celery.
fn with_package(project: &Project, script: &str) {
    project.python(&format!("import celeriac\nfrom proj import *\n{script}\napp.pool.force_close_all()"));
}

/// Sends these tasks and the task `wanted`, and returns those that a new worker runs.
fn ran(project: &Project, names: &str) -> Vec<String> {
    project.send(&format!("send({names}, 'wanted')"));
    let morning = worker(project, "morning@h");
    eventually(DEADLINE, "the last task", || project.notes("work").contains(&"wanted".into()).then_some(()));
    stop(&morning);
    assert!(!morning.log().contains("ERROR"), "{}", morning.log());
    project.notes("work")
}

#[test]
fn clearing_the_revokes_clears_the_kept_ones() {
    on_each_broker(|project| {
        let evening = worker(&project, "evening@h");
        for count in [200, 1] {
            project.in_app(&format!(
                "ask('revoke', task_id=[f'{count}.{{number}}' for number in range({count})])
ask('clear_revoked')"
            ));
        }
        project.in_app(
            "ask('revoke', task_id=[str(number) for number in range(200)])
app.control.broadcast('clear_revoked')
app.control.revoke('later')
ask('rate_limit', task_name='proj.work', rate_limit=0)",
        );
        kill(evening);
        assert_eq!(ran(&project, "'200.0', '1.0', 'later'"), ["200.0", "1.0", "wanted"]);
    });
}

#[test]
fn only_signed_revokes_count_in_an_app_that_signs() {
    on_both_brokers(|project| {
        let mut project = with_keys(project);
        let evening = worker(&project, "evening@h");
        // So many make the next worker write a snapshot.
        project.in_app("ask('revoke', task_id=['heard', *(f'{number:036}' for number in range(5000))])");
        kill(evening);
        with_package(&project, "app.control.revoke('unheard')");
        project.variables.insert("UNSIGNED", "1".to_owned());
        with_package(&project, "app.control.revoke('unsigned')");
        project.variables.remove("UNSIGNED");
        let noon = worker(&project, "noon@h");
        wait_for_fold(&project);
        kill(noon);
        // This one can read no snapshot, and writes its own.
        project.variables.insert("UNSIGNED", "1".to_owned());
        let stranger = worker(&project, "stranger@h");
        project.in_app("for number in range(220): ask('revoke', task_id=str(number))");
        wait_for_fold(&project);
        kill(stranger);
        project.variables.remove("UNSIGNED");
        assert_eq!(ran(&project, "'heard', 'unheard', 'unsigned'"), ["unsigned", "wanted"]);
    });
}

/// On RabbitMQ, a worker folds before it is ready.
fn wait_for_fold(project: &Project) {
    if project.broker.starts_with("redis") {
        let notes = || redis_cli(&project.broker, &["ZCARD", "celeriac.ledger.revokes.celery.notes"]);
        eventually(DEADLINE, "the fold", || (notes().parse::<usize>().unwrap() < 100).then_some(()));
    }
}

#[test]
fn apps_with_their_own_control_exchanges_keep_their_revokes_apart() {
    on_both_brokers(|mut project| {
        stop(&worker(&project, "evening@h"));
        project.variables.insert("CONTROL", "other".to_owned());
        stop(&worker(&project, "other@h"));
        with_package(&project, "app.control.revoke('theirs')");
        project.variables.remove("CONTROL");
        with_package(&project, "app.control.revoke('ours')");
        assert_eq!(ran(&project, "'ours', 'theirs'"), ["theirs", "wanted"]);
    });
}

#[test]
fn workers_that_start_together_without_mingle_get_the_newest_revokes_up_to_the_limit() {
    on_both_brokers(|project| {
        let project = project.with("CELERY_WORKER_REVOKES_MAX", "1200");
        stop(&worker(&project, "evening@h"));
        with_package(
            &project,
            "app.control.revoke('oldest')
import time; time.sleep(1.1)
for number in range(1200): app.control.revoke(str(number))",
        );
        project.send("send('0', '1199', 'oldest', 'wanted')");
        let start = |name| {
            let line = format!("worker -l info -c 1 -n {name}@h --without-mingle --without-gossip");
            Process::start(&project.line(Program::Celeriac, &line))
        };
        let workers = ["one", "two", "three"].map(start);
        workers.iter().for_each(|worker| _ = worker.wait_for_line(" ready.", DEADLINE));
        let counts =
            "print([len(ids) for ids in app.control.inspect(timeout=100, limit=3).revoked().values()])";
        assert_eq!(project.in_app(counts), "[1200, 1200, 1200]");
        let mut ran = project.wait_for_notes("work", 2);
        ran.sort();
        assert_eq!(ran, ["oldest", "wanted"]);
        wait_for_fold(&project);
    });
}

#[test]
fn the_command_of_a_rust_program_needs_no_setting() {
    for on in [Project::on_rabbitmq, Project::on_redis, Project::on_postgres, Project::on_sqlite] {
        let mut project = on("").with("CELERIAC_KEEP_REVOKES", "true");
        stop(&project.worker(Program::Hello, &[]));
        project.variables.clear();
        project.run(Program::Hello, &["control", "revoke", "unheard"]);
        project.variables.insert("CELERIAC_KEEP_REVOKES", "true".to_owned());
        let _worker = project.worker(Program::Hello, &["-n", "morning@h"]);
        let revoked = project.run(Program::Hello, &["inspect", "revoked", "-d", "morning@h", "-t", "100"]);
        assert!(revoked.stdout.contains("unheard"), "{revoked:?}");
    }
}

#[test]
fn a_user_who_may_only_send_commands_can_revoke() {
    let package = workspace_root().join("python").display().to_string();
    let mut project = Project::on_rabbitmq(APP).with("PYTHONPATH", package);
    let evening = worker(&project, "evening@h");
    let of_commands = r"^(.+\.)?celery\.pidbox$";
    let operator = project.vhost().user(of_commands, of_commands, of_commands);
    let full = std::mem::replace(&mut project.broker, operator);
    with_package(&project, "ask('revoke', task_id='unwanted')");
    project.broker = full;
    kill(evening);
    assert_eq!(ran(&project, "'unwanted'"), ["wanted"]);
}

#[test]
fn the_command_of_a_python_app_needs_no_import() {
    let project = Project::on_redis(APP);
    project.run(Program::Celeriac, &["-A", "proj", "control", "revoke", "unheard"]);
    assert_eq!(ran(&project, "'unheard'"), ["wanted"]);
}

mod ci {
    use super::*;

    #[test]
    fn revokes_by_id_and_by_stamp_outlast_a_kill_and_a_time_without_workers() {
        on_both_brokers(|project| {
            let evening = worker(&project, "evening@h");
            project.in_app(
                "ask('revoke', task_id='a'); ask('revoke_by_stamped_headers', headers={'batch': 'b'})",
            );
            kill(evening);
            // Only Redis needs the package.
            let import = if project.broker.starts_with("redis") { "import celeriac" } else { "" };
            project.send(&format!(
                "{import}\napp.AsyncResult('c').revoke(); app.control.revoke_by_stamped_headers({{'batch': 'd'}})"
            ));
            assert_eq!(ran(&project, "'a', 'b', 'c', 'd'"), ["wanted"]);
        });
    }
}
