//! Repeats the experiments of CloudAMQP's article on mingle, gossip and heartbeats with the example `hello`.

use std::process::Command;

use celeriac_testkit::{Process, Python, eventually, example_bin, rabbitmq};
use serde_json::Value;

use super::{heard, links, ours, python};
use crate::project::DEADLINE;

/// A function that publishes an event directly.
const PUBLISH: &str = "
import time
from kombu import Exchange, Producer

def publish(**fields):
    with app.connection_for_write() as connection:
        producer = Producer(connection, Exchange('celeryev', 'topic'))
        producer.publish(
            fields, routing_key=fields['type'].replace('-', '.'), headers={'hostname': fields['hostname']})
";

/// The messages that the article shows, from a worker that does not exist.
const FAKE: &str = "
publish(hostname='workerfake@localhost', utcoffset=0, pid=42572, clock=200, freq=2.0, active=0, processed=0,
        loadavg=[2.06, 1.99, 2.16], sw_ident='py-celery', sw_ver='5.1.2', sw_sys='Darwin', timestamp=time.time(),
        type='worker-heartbeat')
";

#[test]
fn a_worker_that_does_not_exist_joins_and_is_missed() {
    let vhost = rabbitmq().vhost();
    let mut command = Command::new(example_bin("hello"));
    // The exact command of the article.
    command.env("CELERY_BROKER_URL", vhost.url()).args([
        "-A",
        "python_celery",
        "worker",
        "--concurrency=1",
        "-n",
        "worker1@localhost",
        "--loglevel=debug",
    ]);
    let worker = Process::start(&command);
    worker.wait_for_line("worker1@localhost ready.", DEADLINE);
    heard(&vhost);
    python(&vhost, &format!("{PUBLISH}{FAKE}"));
    worker.wait_for_line("workerfake@localhost joined the party", DEADLINE);
    worker.wait_for_line("missed heartbeat from workerfake@localhost", DEADLINE);
}

#[test]
fn a_worker_whose_heartbeats_nobody_hears_carries_on_and_says_so_once() {
    let vhost = rabbitmq().vhost();
    // Classic gossip, because the queue of a watcher is exclusive and no other connection can unbind it.
    let worker = ours(&vhost, "w1", &["--heartbeat-interval", "0.5", "--gossip", "classic"]);
    heard(&vhost);
    let (queue, is_exclusive) = eventually(DEADLINE, "the queue of events", || {
        let queues = rabbitmq().management(&format!("queues/{}", vhost.name()));
        let found = |queue: &Value| Some((queue["name"].as_str()?.to_owned(), queue["exclusive"] == true));
        queues.as_array()?.iter().filter_map(found).find(|(name, _)| name.starts_with("celeryev."))
    });
    if is_exclusive {
        return; // as on RabbitMQ 3.13 and newer: nobody else can unbind it
    }
    rabbitmq().delete(&format!("bindings/{}/e/celeryev/q/{queue}/worker.%23", vhost.name()));
    worker.wait_for_line("no queue receives this worker's heartbeats", DEADLINE);
    let ping = "print(json.dumps(app.control.ping(timeout=20, limit=1)))";
    assert_eq!(python(&vhost, ping).trim(), r#"[{"w1@test": {"ok": "pong"}}]"#);
    assert_eq!(worker.log().matches("no queue receives").count(), 1, "{}", worker.log());
    assert!(!worker.log().contains("Connection to broker lost"), "{}", worker.log());
}

/// Calls tasks, reads their results and inspects workers in a loop.
const BUSY: &str = "
app.conf.result_backend = 'rpc://'
round = 0
while True:
    results = [app.send_task('tasks.add', (i, 1)) for i in range(20)]
    assert [result.get(timeout=60) for result in results] == [i + 1 for i in range(20)]
    assert app.control.inspect(timeout=60, limit=1).active() is not None
    round += 1
    print(f'round {round}.', flush=True)
";

#[test]
fn two_connections_and_five_channels_with_everything_on() {
    let vhost = rabbitmq().vhost();
    // Recovery records the starts of tasks by links of its own, which `bench chatter` counts.
    let worker = ours(&vhost, "w1", &["-E", "result_backend=rpc://", "celeriac_recovery=false"]);
    // Late figures of the start may have as many channels, but not yet that of the tasks.
    eventually(DEADLINE, "the figures of both consuming channels", || {
        let channels = rabbitmq().management(&format!("vhosts/{}/channels", vhost.name()));
        let consumes = |channel: &&Value| channel["consumer_count"].as_u64() > Some(0);
        (channels.as_array()?.iter().filter(consumes).count() == 2).then_some(())
    });
    let links_of_idle = links(&vhost, (2, 5));
    let script = format!("from pyapp import app\n{BUSY}");
    let mut command = Python::find().command();
    let busy = Process::start(command.args(["-c", &script]).env("BROKER", vhost.url()));
    busy.wait_for_line("round 1.", DEADLINE);
    assert_eq!(links(&vhost, (2, 5)), links_of_idle, "{}", worker.log());
    // The client was busy all the time, and still is.
    let rounds = busy.stdout().lines().count();
    assert!(rounds > 1, "{}", busy.log());
    busy.wait_for_line(&format!("round {}.", rounds + 1), DEADLINE);
}

#[test]
fn two_channels_with_everything_off() {
    let vhost = rabbitmq().vhost();
    let off =
        ["--without-mingle", "--without-gossip", "--without-heartbeat", "worker_enable_remote_control=false"];
    let _worker = ours(&vhost, "w1", &off);
    // One channel consumes, and one is for declarations. The second connection shows that tasks can send.
    links(&vhost, (2, 2));
}
