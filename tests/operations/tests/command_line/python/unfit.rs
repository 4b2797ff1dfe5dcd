//! Messages that cannot be decoded.

use celeriac_testkit::{Process, Python, Signal, Vhost, eventually, rabbitmq};

use crate::command_line::python::APP;
use crate::project::{DEADLINE, Program, Project, end};

/// Configures a dead-letter queue for rejected messages.
const DEAD_LETTERS: &str = r#"
from kombu import Queue
dead = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
app.conf.update(task_queues=[Queue("celery", queue_arguments=dead)], accept_content=["json", "yaml"])
"#;

/// Sends invalid messages, then a task that must run at once. Prints the number of dead letters.
const CLIENT: &str = include_str!("../../scripts/python_unfit_client.py");

mod ci {
    use super::*;

    #[test]
    fn what_cannot_be_decoded_is_told_in_a_line_and_goes_to_the_dead_letters() {
        let project = Project::without_servers(&format!("{APP}{DEAD_LETTERS}"));
        let vhost = Vhost::new(rabbitmq());
        let variables = [("BROKER", vhost.url()), ("BACKEND", "rpc://".to_owned())];
        let args = ["-A", "proj", "worker", "-l", "error", "-n", "w1@box", "-c", "1"];
        let worker = Process::start(project.command(Program::Celeriac, &args).envs(variables.clone()));
        let mut client = Python::find().command();
        client.args(["-c", CLIENT]).current_dir(project.dir.path()).envs(variables);
        let told = client.output().unwrap();
        assert_eq!(String::from_utf8_lossy(&told.stdout), "8\n", "{told:?}{}", worker.log());
        let failures = || worker.stderr().matches("Task handler raised error").count();
        eventually(DEADLINE, "the failures", || (failures() >= 8).then_some(()));
        assert_eq!(end(&worker, &[Signal::TERM]), Some(0), "{}", worker.log());
        let lines: Vec<_> =
            worker.stderr().lines().filter(|line| line.starts_with('[')).map(str::to_owned).collect();
        let invalid = lines.iter().filter(|line| line.contains("Received invalid task message")).count();
        assert_eq!((invalid, failures(), lines.len()), (8, 8, 16), "{lines:#?}");
    }
}
