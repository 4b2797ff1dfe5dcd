//! The example `periodic`, a Rust program.

use celeriac_testkit::{Moto, eventually, example_bin, free_port};

use super::operation::wait_for;
use super::{LEADING, STANDING_BY, on_rabbitmq, on_redis, on_sqlite};
use crate::project::{DEADLINE, output, start, stop};

#[test]
fn a_rust_program_shares_its_schedule_between_beat_and_workers() {
    for project in [on_sqlite(""), on_redis(""), on_rabbitmq("")] {
        let command = |line: &str| {
            let mut command = project.any_command(example_bin("periodic"));
            command.args(line.split(' '));
            command
        };
        let port = free_port();
        let beat = start(&command("beat -l info"), LEADING);
        let worker = start(&command(&format!("worker -B -l info --http 127.0.0.1:{port}")), STANDING_BY);
        project.wait_for_runs("periodic.poll", 1);
        stop(&beat);
        wait_for(port, "/metrics", "celeriac_beat_entry_runs_total{entry=\"periodic.report\"} ");
        assert_eq!(project.entry("periodic.report")["schedule"], "0 7 * * 1-5 Europe/Berlin");
        let id = output(&command("schedule run clean-uploads"));
        assert!(worker.wait_for_line(&format!("[{id}] succeeded"), DEADLINE).ends_with("'uploads is clean'"));
        project.wait_for_runs("periodic.poll", 1);
        output(&command("schedule pause periodic.poll"));
        let polls = || {
            worker
                .log()
                .lines()
                .filter(|line| line.contains("periodic.poll[") && line.contains("succeeded"))
                .count()
        };
        eventually(DEADLINE, "all tasks", || {
            (project.entry("periodic.poll")["runs"] == polls()).then_some(())
        });
        stop(&worker);
    }
}

#[test]
fn a_periodic_task_has_the_header_of_celery_s_beat() {
    let project = on_redis("");
    let beat = start(project.any_command(example_bin("periodic")).args(["beat", "-l", "info"]), LEADING);
    project.wait_for_runs("periodic.poll", 1);
    stop(&beat);
    let header = project.python(
        "import os, kombu
print(kombu.Connection(os.environ['BROKER']).SimpleQueue('celery').get(timeout=100).headers['celery_beat_task'])",
    );
    assert_eq!(header, "True");
}

mod ci {
    use super::*;

    #[test]
    fn a_rust_worker_runs_its_own_schedule() {
        let project = on_redis("");
        let mut command = project.any_command(example_bin("periodic"));
        let worker = start(command.args(["worker", "-B", "-l", "info"]), LEADING);
        project.wait_for_runs("periodic.poll", 1);
        worker.wait_for_line(" succeeded in ", DEADLINE);
        stop(&worker);
    }
}

mod clouds {
    use super::*;

    #[test]
    fn on_sqs_a_rust_program_uses_the_second_broker_or_runs_standalone() {
        let (moto, project) = (Moto::start(), on_redis(""));
        for (control, line) in [(project.broker.as_str(), LEADING), ("", "Running standalone")] {
            let mut command = project.any_command(example_bin("periodic"));
            command.args([
                "-b",
                &format!("{}?wait_time_seconds=1", moto.url()),
                "worker",
                "-B",
                "-l",
                "info",
            ]);
            let worker = start(command.envs(moto.env()).env("CELERIAC_CONTROL_URL", control), line);
            worker.wait_for_line(" succeeded in ", DEADLINE);
            stop(&worker);
        }
        assert!(project.entry("periodic.poll")["runs"].as_u64() > Some(0));
    }
}
