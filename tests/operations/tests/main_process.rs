//! The main process of a Python app: how it is started, what it shares with tasks, and what happens when it hangs or dies.
//! `parity/situations/main_process.py` compares it with Celery's in every pool.

use std::fs;
use std::process::Command;

use celeriac_testkit::{Marked, Process, Signal, cargo_bin, eventually, workspace_root};

use crate::project::{DEADLINE, Program, Project};

const APP: &str = include_str!("apps/main_process.py");
const OPTIONS: [&str; 5] = ["-c", "2", "-n", "w@h", "--without-mingle"];

fn project() -> Project {
    let project = Project::on_rabbitmq(APP);
    project.dir.write("prices.py", "PRICE = 'old'");
    project
}

fn processes(project: &Project) -> Vec<Marked> {
    Marked::find("CELERY_BROKER_URL", &project.broker)
}

/// The id of the one process that runs the program `celeriac`.
pub fn messenger(project: &Project) -> String {
    let is_rust =
        |id: &u32| fs::read_to_string(format!("/proc/{id}/comm")).is_ok_and(|name| name == "celeriac\n");
    let [id] = processes(project).iter().map(|process| process.id).filter(is_rust).collect::<Vec<_>>()[..]
    else {
        panic!("not one messenger");
    };
    id.to_string()
}

fn kill(signal: &str, pids: &[String]) {
    assert!(Command::new("kill").arg(signal).args(pids).status().unwrap().success());
}

fn wait_for_the_end(project: &Project) {
    eventually(DEADLINE, "the end of all processes", || processes(project).is_empty().then_some(()));
}

fn run(project: &Project, code: &str) -> String {
    project.python(&format!("from proj import *\n{code}"))
}

#[test]
fn run_passes_on_arguments_exit_codes_and_another_sitecustomize() {
    let project = project();
    project.dir.write("sitecustomize.py", "import builtins; builtins.customized = True");
    let script = "import sys; print(customized, sys.argv[1:], 'celery' in sys.modules); sys.exit(7)";
    let mut command = project.command(Program::Celeriac, &["run", "python", "-c", script, "-A", "--help"]);
    let output = command.env("PYTHONPATH", project.dir.path()).output().unwrap();
    assert_eq!((&*output.stdout, output.status.code()), (&b"True ['-A', '--help'] False\n"[..], Some(7)));
    let missing = project.command(Program::Celeriac, &["run", "no-such-command"]).output().unwrap();
    assert_eq!(missing.status.code(), Some(127));
}

#[test]
fn helpers_of_a_task_end_when_they_are_terminated_and_with_the_task() {
    let project = project();
    let worker = project.worker(Program::Celeriac, &OPTIONS);
    assert_eq!(run(&project, "end_helpers()"), "ended", "{}", worker.log());
}

#[test]
fn pool_restart_and_a_hangup_load_new_code() {
    let project = project();
    let worker = project.worker(Program::Celeriac, &OPTIONS);
    project.dir.write("prices.py", "PRICE = 'reloaded'");
    let restart =
        "app.control.pool_restart(modules=['prices'], reload=True, reply=True, limit=1, timeout=PATIENCE)";
    assert_eq!(run(&project, &format!("{restart}\nprint(price.delay().get(PATIENCE))")), "reloaded");
    project.dir.write("prices.py", "PRICE = 'started again'");
    worker.signal(Signal::HUP);
    worker.wait_for_line("Restarting worker", DEADLINE);
    assert_eq!(run(&project, "print(price.delay().get(PATIENCE))"), "started again", "{}", worker.log());
}

#[test]
fn a_debugger_in_the_pool_solo_reads_standard_input() {
    let project = project();
    let line = "(echo '!answer[0] = 42'; echo continue) > keys; exec \"$0\" -A proj worker -P solo < keys";
    let worker = Process::start(project.any_command("sh").args(["-c", line]).arg(cargo_bin("celeriac")));
    assert_eq!(run(&project, "print(debugged.delay().get(PATIENCE))"), "42", "{}", worker.log());
}

#[test]
fn a_thread_of_the_apps_logging_writes_the_lines_of_the_worker() {
    for pool in ["prefork", "threads"] {
        let project = project();
        let mut command = project.command(Program::Celeriac, &["-A", "proj", "worker", "-P", pool]);
        let worker = Process::start(command.args(OPTIONS).env("LOGS_IN_A_THREAD", "1"));
        run(&project, "price.apply_async(task_id='one')");
        worker.wait_for_line("Task proj.price[one] received", DEADLINE);
    }
}

#[test]
fn children_and_heartbeats_go_on_while_the_main_process_hangs() {
    let project = project();
    let worker = project.worker(Program::Celeriac, &OPTIONS);
    let code = "
until(lambda: len(app.control.inspect(timeout=PATIENCE, limit=1).stats()['w@h']['pool']['processes']) == 2)
app.control.broadcast('block')
print(next_note(), price.delay().get(PATIENCE), len(app.control.ping(timeout=PATIENCE, limit=1)))
with app.connection() as connection:
    heartbeats = []
    receiver = app.events.Receiver(connection, handlers={'worker-heartbeat': heartbeats.append})
    print(next(heartbeats[0] for _ in receiver.itercapture(timeout=PATIENCE, wakeup=False) if heartbeats)['pid'])";
    assert_eq!(run(&project, code), format!("blocked old 1\n{}", worker.id()), "{}", worker.log());
    // As systemd does. The main process gets its copy later, and that is no second signal.
    kill("-INT", &[worker.id().to_string(), messenger(&project)]);
    worker.wait_for_line("Warm shutdown", DEADLINE);
    project.dir.write("go", "");
    assert_eq!(worker.wait(DEADLINE).code(), Some(1), "{}", worker.log());
    assert_eq!(fs::read_to_string(project.dir.path().join("signals")).unwrap(), "SIGINT Warm\n");
}

#[test]
fn a_signal_counts_once_whichever_processes_get_it() {
    for is_for_all in [true, false] {
        let project = project();
        let worker = project.worker(Program::Celeriac, &OPTIONS);
        run(&project, "early.apply_async(task_id='one'); next_note()");
        let all = processes(&project).iter().map(|process| process.id.to_string()).collect();
        kill("-INT", &if is_for_all { all } else { vec![messenger(&project)] });
        worker.wait_for_line("Warm shutdown", DEADLINE);
        project.dir.write("go", "");
        assert_eq!(worker.wait(DEADLINE).code(), Some(1), "{}", worker.log());
        assert_eq!(fs::read_to_string(project.dir.path().join("signals")).unwrap(), "SIGINT Warm\n");
        assert_eq!(run(&project, "print(app.AsyncResult('one').result)"), "done");
    }
}

#[test]
fn the_app_reaches_the_state_of_the_worker_from_its_start_to_its_end() {
    let project = project();
    let worker = project.worker(Program::Celeriac, &[&OPTIONS[..], &["-P", "solo"]].concat());
    let code = "print(interrupt_calls.delay().get(PATIENCE)); price.apply_async(task_id='late').get(PATIENCE); print(next_note())";
    assert_eq!(run(&project, code), "[True, False]\nlate", "{}", worker.log());
    worker.signal(Signal::TERM);
    assert!(worker.wait(DEADLINE).success(), "{}", worker.log());
    let total = fs::read_to_string(project.dir.path().join("total")).unwrap();
    assert_eq!(total, "{'proj.interrupt_calls': 1, 'proj.price': 1} 0");
}

#[test]
fn a_signal_that_the_app_handles_itself_does_not_end_the_worker() {
    let project = project();
    let mut command = project.command(Program::Celeriac, &["-A", "proj", "worker", "-l", "info"]);
    let worker = Process::start(command.args(OPTIONS).env("TAKES_TERM", "1"));
    worker.wait_for_line(" ready.", DEADLINE);
    kill("-TERM", &[worker.id().to_string(), messenger(&project)]);
    assert_eq!(run(&project, "print(next_note())"), "own handler");
    // The messenger handles its signals in order.
    kill("-QUIT", &[messenger(&project)]);
    assert!(worker.wait(DEADLINE).success(), "{}", worker.log());
    assert!(!worker.log().contains("Warm shutdown"), "{}", worker.log());
}

#[test]
fn an_app_can_make_term_a_cold_shutdown_by_replacing_celery_s_installer() {
    let project = Project::on_redis(
        "
import functools, time
from celery import Celery
from celery.apps import worker

app = Celery('proj')
worker.install_worker_term_handler = functools.partial(worker._shutdown_handler, sig='SIGTERM', how='Cold')

@app.task(acks_late=True)
def endless():
    print('it has begun')
    time.sleep(3600)
",
    );
    let worker = project.worker(Program::Celeriac, &OPTIONS);
    run(&project, "endless.delay()");
    worker.wait_for_line("it has begun", DEADLINE);
    worker.signal(Signal::TERM);
    worker.wait(DEADLINE);
    assert_eq!(crate::project::redis_cli(&project.broker, &["LLEN", "celery"]), "1");
}

#[test]
fn a_program_can_exit_while_its_worker_runs_in_a_daemon_thread() {
    let project = project();
    let script = "
import threading
from proj import *
threading.Thread(target=app.worker_main, args=[['worker', '-P', 'threads']], daemon=True).start()
price.delay()
until(lambda: state.total_count)
sys.exit(3)";
    let program = Process::start(&project.command(Program::Celeriac, &["run", "python", "-c", script]));
    assert_eq!(program.wait(DEADLINE).code(), Some(3), "{}", program.log());
    wait_for_the_end(&project);
}

#[test]
fn the_death_of_either_process_ends_the_worker_and_loses_no_task() {
    for (pool, is_main) in [("prefork", true), ("prefork", false), ("threads", true), ("threads", false)] {
        let project = project();
        let options = [&OPTIONS[..], &["-P", pool, "--prefetch-multiplier", "4"]].concat();
        let worker = project.worker(Program::Celeriac, &options);
        run(
            &project,
            "early.apply_async(task_id='early'); late.apply_async(task_id='late'); next_note(); next_note()",
        );
        run(&project, "price.apply_async(task_id='waiting')");
        worker.wait_for_line("proj.price[waiting] received", DEADLINE);
        kill("-KILL", &[if is_main { worker.id().to_string() } else { messenger(&project) }]);
        assert!(!worker.wait(DEADLINE).success());
        wait_for_the_end(&project);
        project.dir.write("go", "");
        let worker = project.worker(Program::Celeriac, &options);
        let results = "print([app.AsyncResult(id).get(PATIENCE) for id in ('late', 'waiting')])";
        assert_eq!(run(&project, results), "['done', 'old']", "{pool} {is_main}");
        assert!(!worker.log().contains("early[early] succeeded"), "{pool} {is_main}: {}", worker.log());
    }
}

mod ci {
    use super::*;

    #[test]
    fn a_program_that_starts_its_own_worker_gets_celeriac() {
        for is_installed in [false, true] {
            let project = project();
            let mut command = project.command(Program::Celeriac, &["run", "python", "proj.py"]);
            if is_installed {
                command = project.any_command("python");
                command.args(["proj.py", "install"]).env("PYTHONPATH", workspace_root().join("python"));
                command.env("CELERIAC_PROGRAM", cargo_bin("celeriac")).env("PYTHONDONTWRITEBYTECODE", "1");
            }
            let worker = Process::start(command.env("CELERIAC_LIVENESS_FILE", "live"));
            worker.wait_for_line(" ready.", DEADLINE);
            let stats = "stats = app.control.inspect(timeout=PATIENCE, limit=1).stats()['w@h']";
            let seen = run(
                &project,
                &format!("{stats}\nprint(price.delay().get(PATIENCE), 'celeriac' in stats, stats['pid'])"),
            );
            assert_eq!(seen, format!("prepared True {}", worker.id()), "{}", worker.log());
            assert!(project.dir.path().join("live").exists());
            worker.signal(Signal::TERM);
            assert!(worker.wait(DEADLINE).success(), "{}", worker.log());
            assert!(processes(&project).is_empty());
        }
    }
}
