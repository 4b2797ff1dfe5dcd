//! Settings as apps spell them: what runs a task with Celery's worker runs it with celeriac.

use std::time::Duration;

use celeriac_testkit::{Process, cargo_bin};

use crate::project::{DEADLINE, Program, Project};

/// `CELERIAC_TEST_SPELLINGS='SEED ROUNDS [SETTINGS]'` chooses other spellings; 16 rounds try all of them.
#[test]
fn generated_spellings_that_celery_accepts_are_accepted() {
    let choice = std::env::var("CELERIAC_TEST_SPELLINGS").unwrap_or_else(|_| "1 1 64".to_owned());
    let project = Project::on_redis(include_str!("apps/spellings.py"));
    let mut command = project.any_command("python");
    command.arg("proj.py").arg(cargo_bin("celeriac")).args(choice.split_whitespace());
    let comparison = Process::start(command.env_remove("CELERY_RESULT_BACKEND"));
    // Each of its workers has a deadline of its own.
    assert!(comparison.wait(Duration::from_secs(2 * 60 * 60)).success(), "{choice}: {}", comparison.log());
}

fn app(settings: &str) -> String {
    format!(
        "import os, sys\nfrom celery import Celery, signals\napp = Celery('proj')\napp.conf.update({settings})\n\
         @app.task\ndef pid():\n    return os.getpid()\n"
    )
}

#[test]
fn children_that_keep_dying_are_reported_and_the_worker_recovers() {
    let dies =
        "@signals.worker_process_init.connect\ndef die(**_):\n    os.path.exists('mended') or os._exit(3)\n";
    let project = Project::on_redis(&(app("") + dies));
    let command = project.command(Program::Celeriac, &["-A", "proj", "worker", "-c", "2"]);
    let worker = Process::start(&command);
    worker.wait_for_line(
        "keep dying before they begin a task (4 times in a row). The next one starts in 2 s",
        DEADLINE,
    );
    project.dir.write("mended", "");
    assert_eq!(project.python("from proj import *; print(pid.delay().get(100) > 0)"), "True");
}

#[test]
fn a_misspelled_name_gets_a_warning_with_the_nearest() {
    let project =
        Project::on_redis("import celery\napp = celery.Celery('proj')\napp.conf.celeriac_recover = False")
            .with("CELERIAC_KEEP_FAILD", "true");
    let setting = "celeriac_recover has no effect; did you mean celeriac_recovery?";
    let variable = "CELERIAC_KEEP_FAILD has no effect; did you mean CELERIAC_KEEP_FAILED?";
    let checked = project.run(Program::Celeriac, &["-A", "proj", "check"]);
    assert_eq!(checked.code, Some(0), "{checked:?}");
    for shown in [checked.stdout, project.worker(Program::Celeriac, &["-c", "1"]).log()] {
        assert!(shown.contains(setting) && shown.contains(variable), "{shown}");
    }
    let shown = project.worker(Program::Hello, &[]).log();
    assert!(shown.contains(variable) && shown.matches("did you mean").count() == 1, "{shown}");
}

mod ci {
    use super::*;

    #[test]
    fn a_range_of_priorities_limits_as_text_and_events_in_pickle_take_effect() {
        let project = Project::on_redis(&app(
            "broker_transport_options={'priority_steps': range(10)}, worker_max_tasks_per_child='2', \
             worker_max_memory_per_child='2_000_000', task_time_limit='', broker_connection_max_retries=sys.maxsize, \
             event_serializer='pickle'",
        ));
        let worker = project.worker(Program::Celeriac, &["-c", "1", "-E", "--without-mingle"]);
        let script = "from proj import *\npids = [pid.apply_async(priority=5).get(100) for _ in range(8)]\n\
                      print([pids.count(one) for one in set(pids)])";
        assert_eq!(project.python(script), "[2, 2, 2, 2]", "{}", worker.log());
        assert!(!worker.log().contains("ERROR"), "{}", worker.log());
        assert!(!worker.log().contains("keep dying"), "{}", worker.log());
    }
}
