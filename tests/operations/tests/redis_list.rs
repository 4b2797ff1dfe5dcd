//! Several URLs of Redis to fail over between.

use celeriac_testkit::{Redis, eventually};

use crate::project::{DEADLINE, Program, Project};

const APP: &str = "
from celery import Celery
app = Celery('proj')

@app.task
def add(x, y):
    return x + y
";

mod ci {
    use super::*;

    #[test]
    fn the_worker_leaves_a_server_that_has_become_a_replica() {
        let (first, second) = (Redis::start(), Redis::start());
        let mut project = Project::on_redis(APP);
        project.broker = format!("{};{}", first.url(0), second.url(0));
        let worker = project.worker(Program::Celeriac, &["-c", "1", "--without-mingle"]);
        first.cli(&["REPLICAOF", "127.0.0.1", &second.port().to_string()]);
        project.broker = second.url(0);
        assert_eq!(project.python("from proj import add; print(add.delay(2, 2).get(timeout=100))"), "4");
        // The answer to a ping goes over the connection that publishes.
        let ping = "from proj import app; print(len(app.control.ping(timeout=2, limit=1)))";
        eventually(DEADLINE, "an answer", || (project.python(ping) == "1").then_some(()));
        assert!(worker.log().contains("replica"), "{}", worker.log());
    }
}
