//! The prefetch count of a worker.

use std::time::Duration;

use celeriac_testkit::{Process, Python, Signal, Vhost, rabbitmq};

use crate::project::{Program, Project, end};

/// A short task, which can also wait for a file.
const APP: &str = include_str!("../../scripts/python_prefetch_app.py");

/// The beginning of every script: `run(count)` runs short tasks, `prefetch()` returns the worker's prefetch
/// count.
const CLIENT: &str = include_str!("../../scripts/python_prefetch_client.py");

const GROW: &str = "
def grown():
    run(1_000)
    return prefetch() == 64
";

/// One of many tasks turns out to be long. The surplus of prefetched messages goes back to the queue,
/// unless the broker is so slow that there is none yet.
const SHRINK: &str = include_str!("../../scripts/python_prefetch_shrink.py");

const STAY: &str = "
for _ in range(3):
    run(1_000)
    assert prefetch() == 4
";

/// Runs a client's script in the app's folder.
fn client(project: &Project, vhost: &Vhost, worker: &Process, script: &str) {
    let mut client = Python::find().command();
    client.args(["-c", &format!("{CLIENT}{script}")]).current_dir(project.dir.path());
    let done = client.env("BROKER", vhost.url()).output().unwrap();
    assert!(done.status.success(), "{}{}", String::from_utf8_lossy(&done.stderr), worker.log());
}

fn start(project: &Project, vhost: &Vhost, more: &[&str]) -> Process {
    let args = [&["-A", "proj", "worker", "-l", "warning", "-c", "1"], more].concat();
    Process::start(project.command(Program::Celeriac, &args).env("BROKER", vhost.url()))
}

#[test]
fn short_tasks_are_prefetched_in_number_and_given_back_behind_a_long_one() {
    let project = Project::without_servers(APP).with("CELERIAC_DELIVERY", "adaptive");
    let vhost = Vhost::new(rabbitmq());
    let worker = start(&project, &vhost, &[]);
    client(&project, &vhost, &worker, &format!("{GROW}{SHRINK}"));
    assert_eq!(end(&worker, &[Signal::TERM]), Some(0), "{}", worker.log());
    let ran = std::fs::read_to_string(project.dir.path().join("ran")).unwrap();
    assert_eq!(ran.lines().count(), 600, "each has run once");
}

#[test]
fn a_prefetch_count_that_was_set_stays_and_one_of_consumers_in_a_row() {
    let row = "
app.conf.task_queues = [Queue('celery', queue_arguments={'x-single-active-consumer': True})]
";
    for (more, args) in [("", &["--prefetch-multiplier", "4"][..]), ("", &["--disable-prefetch"]), (row, &[])]
    {
        let project = Project::without_servers(&format!("{APP}{more}")).with("CELERIAC_DELIVERY", "adaptive");
        let vhost = Vhost::new(rabbitmq());
        let worker = start(&project, &vhost, args);
        client(&project, &vhost, &worker, STAY);
        assert_eq!(end(&worker, &[Signal::TERM]), Some(0), "{}", worker.log());
    }
}

/// Sends more tasks with a countdown than the prefetch count, and one that is due. The test also uses a queue
/// that is deleted with its last consumer.
const PENDING: &str = "
for _ in range(60):
    step.apply_async(countdown=3600)
await_(lambda: depth() == 0)
step.delay(1)
await_(lambda: os.path.exists('ran'))
assert depth() == 0
";

#[test]
fn tasks_that_wait_for_their_time_keep_nobody_out() {
    let fleeting = "
app.conf.task_queues = [Queue('celery', auto_delete=True)]
";
    let single = "
app.conf.task_queues = [Queue('celery', queue_arguments={'x-single-active-consumer': True})]
app.conf.celeriac_delivery = 'adaptive'
";
    for more in ["", fleeting, single] {
        let project = Project::without_servers(&format!("{APP}{more}"));
        let vhost = Vhost::new(rabbitmq());
        let worker = start(&project, &vhost, &["--prefetch-multiplier", "1"]);
        client(&project, &vhost, &worker, &format!("prefetch()\n{PENDING}"));
        assert_eq!(end(&worker, &[Signal::TERM]), Some(0), "{}", worker.log());
    }
}

/// The first task runs longer than the others may wait.
const LONG_FIRST: &str = "
prefetch()
for number in range(4):
    step.delay(number, number == 0)
";

const GO: &str = "
open('go', 'w').close()
def numbers():
    with open('ran') as file:
        return {line.split()[0] for line in file}
await_(lambda: len(numbers()) == 4 and depth() == 0)
";

/// `consumer_timeout` ends a consumer since RabbitMQ 4.3; before, it closes the channel.
#[test]
fn what_the_broker_takes_back_after_its_consumer_timeout_runs_once() {
    let quorum = "
app.conf.task_queues = [Queue('celery', queue_arguments={'x-queue-type': 'quorum', 'x-consumer-timeout': 2000})]
";
    if std::env::var("CELERIAC_TEST_RABBITMQ").as_deref() != Ok("4") {
        return;
    }
    let project = Project::without_servers(&format!("{APP}{quorum}"));
    let vhost = Vhost::new(rabbitmq());
    let worker = start(&project, &vhost, &[]);
    client(&project, &vhost, &worker, LONG_FIRST);
    worker.wait_for_line("The broker cancelled the consumer of celery", Duration::from_secs(120));
    client(&project, &vhost, &worker, GO);
    assert_eq!(end(&worker, &[Signal::TERM]), Some(0), "{}", worker.log());
    let ran = std::fs::read_to_string(project.dir.path().join("ran")).unwrap();
    assert_eq!(ran.lines().count(), 4, "each has run once: {ran}");
}
