//! Python clients call tasks of celeriac, and read the results from Redis and by `rpc://`.

use celeriac_testkit::{Python, Signal};

use super::worker;
use crate::project::DEADLINE;

/// Does everything that a Python program can do with tasks that it knows by name only.
const CLIENT: &str = include_str!("../scripts/servers_python_client_client.py");

fn run(backend: &str) {
    let vhost = celeriac_testkit::rabbitmq().vhost();
    let accept = "accept_content=json,msgpack,yaml";
    let worker = worker(&vhost.url(), backend, &["-c", "4", "-n", "w1@test", accept]);
    let out = Python::find().run(CLIENT, &[&vhost.url(), backend], &[]);
    assert_eq!(out.trim(), "done", "{}", worker.log());
    worker.signal(Signal::TERM);
    assert_eq!(worker.wait(DEADLINE).code(), Some(0), "{}", worker.log());
    assert!(!worker.log().contains("panicked"), "{}", worker.log());
}

#[test]
fn results_by_rpc() {
    run("rpc://");
}

#[test]
fn a_producer_on_the_embedded_broker() {
    let dir = celeriac_testkit::TempDir::new();
    let file = dir.path().join("broker.db");
    let (broker, backend) = (format!("sqlite:{}", file.display()), celeriac_testkit::redis().fresh_url());
    let worker = worker(&broker, &backend, &["-c", "4", "-n", "w1@test"]);
    let script = r"
import sys
from celery import Celery
app = Celery('client', broker='sqla+sqlite:///' + sys.argv[1], backend=sys.argv[2])
results = [app.send_task('tasks.add', (i, 1)) for i in range(100)]
assert [result.get(timeout=60) for result in results] == [i + 1 for i in range(100)]
print('done')
";
    let out = Python::find().run(script, &[&file.to_string_lossy(), &backend], &[]);
    assert_eq!(out.trim(), "done", "{}", worker.log());
    worker.signal(Signal::TERM);
    assert_eq!(worker.wait(DEADLINE).code(), Some(0), "{}", worker.log());
}

mod ci {
    use super::*;

    #[test]
    fn results_by_redis() {
        run(&celeriac_testkit::redis().fresh_url());
    }
}
