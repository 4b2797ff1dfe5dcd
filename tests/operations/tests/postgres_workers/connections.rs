//! How many connections a worker has, and what becomes of its tasks when they are cut.

use std::time::Duration;

use celeriac_testkit::{Process, Proxy, eventually, free_port};

use super::{APP, database, sql, wait_for_no_tasks, worker};
use crate::project::{DEADLINE, Program, Project, behind_proxy, stop};

fn worker_behind_proxy(project: &mut Project) -> (Process, Proxy) {
    let (through, proxy) = behind_proxy(&project.broker, Duration::ZERO);
    let direct = std::mem::replace(&mut project.broker, through);
    let worker = project.worker(Program::Celeriac, &["-c", "2", "-n", "cut@h"]);
    project.broker = direct;
    (worker, proxy)
}

fn cut(worker: &Process, proxy: &Proxy) {
    let starts = || worker.log().matches("Connected to postgresql").count();
    let before = starts();
    proxy.cut();
    eventually(DEADLINE, "the next connection", || (starts() > before).then_some(()));
}

#[test]
fn a_cut_loses_no_countdown_of_a_broadcast() {
    let mut project = Project::on_postgres(APP);
    let (worker, proxy) = worker_behind_proxy(&mut project);
    project.in_app("work.apply_async(['all'], exchange='all', routing_key='all', countdown=15)");
    worker.wait_for_line("] received", DEADLINE);
    cut(&worker, &proxy);
    project.wait_for_notes("work", 1);
    stop(&worker);
    assert_eq!(project.notes("work"), ["all"]);
}

#[test]
fn a_killed_workers_late_task_runs_on_another() {
    let project = Project::on_postgres(APP).with("CELERIAC_RESTART_LATE_TASKS", "true");
    let killed = worker(&project, "killed@h");
    project.in_app("send('task', task='late')");
    project.wait_for_notes("task", 1);
    let _other = worker(&project, "other@h");
    killed.kill();
    project.wait_for_notes("task", 2);
    project.release("task");
    wait_for_no_tasks(&project);
    assert_eq!(project.notes("task"), ["began", "began", "ended"]);
}

#[test]
fn a_worker_has_two_with_health_checks_failed_tasks_and_as_the_judge() {
    for (program, slow, failing) in
        [(Program::Celeriac, "late", "fragile"), (Program::Hello, "tasks.sleep", "tasks.fail")]
    {
        let project = Project::on_postgres(APP).with("CELERIAC_KEEP_FAILED", "true");
        let health = format!("127.0.0.1:{}", free_port());
        let worker = project.worker(program, &["-c", "2", "-l", "debug", "-E", "--http", &health]);
        let argument = if program == Program::Hello { "600" } else { "'task'" };
        project.in_app(&format!(
            "app.send_task({slow:?}, [{argument}]); send('failing', task={failing:?}); ended('failing'); ask('stats')"
        ));
        let judges = "SELECT count(*) FROM celeriac.consumer WHERE queue LIKE 'celeriac.recovery.%'";
        eventually(DEADLINE, "the judge", || (sql(&project, judges) == "1").then_some(()));
        let count = format!(
            "SELECT count(*) FROM pg_stat_activity
             WHERE datname = '{}' AND backend_type = 'client backend' AND pid <> pg_backend_pid()",
            database(&project)
        );
        // The server may need a moment to notice the end of the client.
        eventually(DEADLINE, "two connections", || (sql(&project, &count) == "2").then_some(()));
        worker.kill();
    }
}

#[test]
fn a_cut_neither_repeats_nor_loses_a_running_late_task() {
    let mut project = Project::on_postgres(APP);
    let (cut_off, proxy) = worker_behind_proxy(&mut project);
    project.in_app("send('task', task='late')");
    project.wait_for_notes("task", 1);
    let other = worker(&project, "other@h");
    cut(&cut_off, &proxy);
    // It would wait behind a redelivery.
    project.in_app("send('next'); ended('next')");
    project.release("task");
    wait_for_no_tasks(&project);
    [&cut_off, &other].into_iter().for_each(stop);
    assert_eq!(project.notes("task"), ["began", "ended"]);
    assert_eq!(project.in_app("print(ended('task'))"), "SUCCESS");
}
