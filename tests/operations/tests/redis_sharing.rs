//! A worker beside Celery's on Redis: its share of the tasks, and of the bill.

use std::thread;
use std::time::Duration;

use celeriac_testkit::{Redis, eventually};

use crate::project::{DEADLINE, Program, Project};

const APP: &str = "
from celery import Celery
app = Celery('proj')

@app.task(bind=True)
def node(self):
    return self.request.hostname
";

/// Each task is sent while Celery's worker is blocked on the queue.
const LIGHT_TRAFFIC: &str = "
import time, redis
from proj import app, node
server = redis.from_url(app.conf.broker_url)
for priority in [0] * 20 + [6] * 20:
    while not any(client['cmd'] == 'brpop' and 'b' in client['flags'] for client in server.client_list()):
        time.sleep(0.01)
    print(node.apply_async(priority=priority).get(100))
    time.sleep(0.05)
";

#[test]
fn both_workers_get_a_share_of_light_traffic() {
    let (server, mut project) = (Redis::start(), Project::on_redis(APP));
    project.broker = server.url(0);
    let workers = [(Program::Celery, "celery@box"), (Program::Celeriac, "canary@box")];
    let _running = workers.map(|(program, name)| project.worker(program, &["-c", "1", "-n", name]));
    let nodes = project.python(LIGHT_TRAFFIC);
    for of_one_priority in nodes.lines().collect::<Vec<_>>().chunks(20) {
        for (_, name) in workers {
            assert!(of_one_priority.iter().filter(|node| **node == name).count() >= 4, "{nodes}");
        }
    }
}

#[test]
fn an_idle_worker_sends_no_more_requests_than_celery_s_and_at_most_twice_its_commands() {
    let (server, mut project) = (Redis::start(), Project::on_redis(APP));
    server.cli(&["ACL", "SETUSER", "plain", "on", ">word", "~*", "&*", "+@all", "-client|tracking"]);
    let untracked = server.url(2).replace("//", "//plain:word@");
    let workers = [
        (Program::Celeriac, untracked),
        (Program::Celeriac, server.url(1)),
        (Program::Celery, server.url(0)),
    ];
    let _running = workers.map(|(program, url)| {
        project.broker = url;
        project.worker(program, &["-c", "1"])
    });
    // Celery's worker opens more connections after its line `ready`, which would raise the limit.
    eventually(DEADLINE, "Celery's worker is idle", || {
        (server.record(|| thread::sleep(Duration::from_secs(4))).commands(0) <= 7).then_some(())
    });
    // One sample is long enough for the periodic work of all three.
    let traffic = server.record(|| thread::sleep(Duration::from_secs(60)));
    let [celery, ours @ ..] =
        [0, 1, 2].map(|database| (traffic.requests(database), traffic.commands(database)));
    let is_cheap = |(requests, commands)| (1..=celery.0).contains(&requests) && commands <= 2 * celery.1;
    assert!(ours.into_iter().all(is_cheap), "requests and commands: Celery {celery:?}, celeriac {ours:?}");
}

mod ci {
    use super::*;

    #[test]
    fn both_workers_take_tasks_from_one_queue() {
        let project = Project::on_redis(APP);
        let workers = [(Program::Celery, "celery@box"), (Program::Celeriac, "canary@box")];
        let _running = workers.map(|(program, name)| project.worker(program, &["-c", "1", "-n", name]));
        let script = "
nodes = set()
while len(nodes) < 2:
    nodes.update(result.get(100) for result in [node.delay() for _ in range(20)])
print(*sorted(nodes))";
        assert_eq!(project.in_app(script), "canary@box celery@box");
    }
}
