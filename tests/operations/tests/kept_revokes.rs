//! Revokes and the pauses of queues outlast all workers.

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

/// The id of a call that has been given none.
const RANDOM: &str = "5f0c9a1e-7b3d-4c62-9e48-000000000001";

fn by_default(project: Project) -> Project {
    project.with("UNSET", "1").with("PYTHONPATH", workspace_root().join("python").display().to_string())
}

#[test]
fn false_and_the_delivery_of_celery_keep_nothing() {
    for (name, value) in [("CELERIAC_KEEP_REVOKES", "false"), ("CELERIAC_DELIVERY", "celery")] {
        on_both_brokers(|project| {
            let project = by_default(project).with(name, value);
            let evening = worker(&project, "evening@h");
            with_package(&project, &format!("ask('revoke', task_id='{RANDOM}')"));
            stop(&evening);
            assert_eq!(ran(&project, &format!("'{RANDOM}'")), [RANDOM, "wanted"]);
        });
    }
}

#[test]
fn a_worker_without_the_permissions_goes_on_quietly() {
    let mut project = by_default(Project::on_rabbitmq(APP));
    let names = r"^(?!celeriac\.(ledger\.)?revokes).*$";
    project.broker = project.vhost().user(names, names, names);
    let evening = worker(&project, "evening@h");
    project.in_app(&format!("ask('revoke', task_id='{RANDOM}'); send('{RANDOM}', 'wanted')"));
    assert_eq!(project.wait_for_notes("work", 1), ["wanted"]);
    let log = evening.log();
    assert!(
        log.contains("keeps no revokes") && !log.contains("ERROR") && !log.contains("without the kept"),
        "{log}"
    );
    assert_eq!(project.run(Program::Celeriac, &["-A", "proj", "check"]).code, Some(0));
}

#[test]
fn a_countdown_stays_revoked_beyond_the_expiry_and_does_not_return_to_its_queue() {
    let project = by_default(Project::on_redis(APP)).with("CELERY_WORKER_REVOKE_EXPIRES", "1");
    let evening = worker(&project, "evening@h");
    project.in_app(
        "work.apply_async(task_id='chosen', countdown=86400)
while not ask('scheduled'): pass
ask('revoke', task_id='chosen')
while ask('revoked'): pass",
    );
    stop(&evening);
    assert!(evening.log().contains("Discarding revoked task: proj.work[chosen]"), "{}", evening.log());
    assert_eq!(redis_cli(&project.broker, &["LLEN", "celery"]).trim(), "0");
}

#[test]
fn a_revoke_while_no_worker_runs_reaches_the_limit_store_on_postgresql() {
    let limited = "import time
@app.task(bind=True, concurrency_limit=1, acks_late=True)
def limited(self):
    work.apply(task_id=self.request.id)
    while not Path('open').exists(): time.sleep(0.05)";
    let project = Project::on_postgres(&format!("{APP}\n{limited}")).with("UNSET", "1");
    let url = project.broker.clone();
    let project = project.with("CELERIAC_LIMITS_URL", url);
    let evening = worker(&project, "evening@h");
    project.in_app("for name in 'first', 'cancelled', 'wanted': limited.apply_async(task_id=name)");
    project.wait_for_notes("work", 1);
    let waiting = || project.run(Program::Celeriac, &["-A", "proj", "limits", "--json"]).stdout;
    eventually(DEADLINE, "the store", || waiting().replace(' ', "").contains(r#""waiting":2"#).then_some(()));
    evening.signal(Signal::TERM);
    evening.wait_for_line("Warm shutdown", DEADLINE);
    project.python("open('open', 'w')");
    evening.wait(DEADLINE);
    project.in_app("app.control.revoke('cancelled')");
    let _morning = worker(&project, "morning@h");
    assert_eq!(project.wait_for_notes("work", 2), ["first", "wanted"]);
}

#[test]
fn a_rust_program_keeps_a_pause_that_was_set_and_lifted_while_no_worker_ran() {
    for on in [Project::on_rabbitmq, Project::on_redis, Project::on_postgres, Project::on_sqlite] {
        let project = on("");
        stop(&project.worker(Program::Hello, &[]));
        for (command, is_consumed) in [("pause_queue", false), ("resume_queue", true)] {
            project.run(Program::Hello, &["control", command, "celery"]);
            let worker = project.worker(Program::Hello, &["-n", "morning@h"]);
            let queues =
                project.run(Program::Hello, &["inspect", "active_queues", "-d", "morning@h", "-t", "100"]);
            assert_eq!(queues.stdout.contains("routing_key"), is_consumed, "{queues:?}");
            stop(&worker);
        }
    }
}

#[test]
fn by_default_the_revokes_of_random_ids_and_pauses_outlast_their_expiry_and_a_deploy() {
    on_each_broker(|project| {
        let project = by_default(project).with("CELERY_WORKER_REVOKE_EXPIRES", "1");
        let evening = worker(&project, "evening@h");
        project.in_app(&format!(
            "ask('revoke', task_id=['{RANDOM}', 'nightly'])\nwhile 'nightly' in ask('revoked'): pass"
        ));
        project.run(Program::Celeriac, &["-A", "proj", "control", "pause_queue", "celery"]);
        evening.wait_for_line("it is paused", DEADLINE);
        stop(&evening);
        project.send(&format!("send('{RANDOM}', 'nightly')"));
        let morning = worker(&project, "morning@h");
        assert!(morning.log().contains("Canceling queue celery: it is paused"), "{}", morning.log());
        assert_eq!(project.in_app("print(ask('active_queues'), ask('pauses'))"), "[] {'celery': True}");
        assert!(project.notes("work").is_empty());
        project.in_app("ask('resume_queue', queue='celery')");
        assert_eq!(project.wait_for_notes("work", 1), ["nightly"]);
    });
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
