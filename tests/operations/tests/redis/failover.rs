//! A hosted Redis fails over: the old primary keeps its connections as a replica, and the address leads to the new one.

use celeriac_testkit::{Postgres, Proxy, Redis, eventually, workspace_root};

use crate::project::{DEADLINE, Program, Project, stop};

const APP: &str = include_str!("../apps/failover.py");
const DELIVERY: &str = "CELERIAC_DELIVERY";

struct HostedRedis {
    old: Redis,
    new: Redis,
    address: Proxy,
}

impl HostedRedis {
    fn start() -> Self {
        let [old, new] = [(); 2].map(|()| Redis::start_with(&["--repl-diskless-sync-delay", "0"]));
        follow(&new, &old);
        HostedRedis { address: Proxy::start(old.port()), old, new }
    }

    fn url(&self, database: u32) -> String {
        format!("redis://127.0.0.1:{}/{database}", self.address.port())
    }

    fn project(&self, app: &str) -> Project {
        Project::at(app, self.url(0), self.url(1))
    }

    /// Nothing is lost. The address still leads to the old primary.
    fn swap(&self) {
        self.old.cli(&["FAILOVER"]);
        wait_for_link(&self.old);
    }

    fn move_address(&self) {
        self.address.redirect(self.new.port());
    }

    fn fail_over(&self) {
        self.swap();
        self.move_address();
    }

    fn wait_for_refusals(&self, count: u32) {
        eventually(DEADLINE, "refusals", || {
            let errors = self.old.cli(&["INFO", "errorstats"]);
            let refusals = errors.split_once("READONLY:count=")?.1.lines().next()?;
            (refusals.trim().parse::<u32>().unwrap() >= count).then_some(())
        });
    }
}

fn follow(replica: &Redis, primary: &Redis) {
    replica.cli(&["REPLICAOF", "127.0.0.1", &primary.port().to_string()]);
    wait_for_link(replica);
    eventually(DEADLINE, "a replica", || primary.cli(&["INFO"]).contains("state=online").then_some(()));
}

fn wait_for_link(replica: &Redis) {
    eventually(DEADLINE, "the link", || replica.cli(&["INFO"]).contains("link_status:up").then_some(()));
}

fn all_connections_heal(pool: &str, variables: &[(&'static str, &str)]) {
    let redis = HostedRedis::start();
    let project =
        variables.iter().fold(redis.project(APP), |project, (name, value)| project.with(name, *value));
    let worker = project.worker(Program::Celeriac, &["-P", pool, "-c", "1", "--without-mingle"]);
    assert_eq!(project.in_app("print(use_all())"), "{'SUCCESS'}", "{}", worker.log());
    redis.fail_over();
    assert_eq!(project.in_app("print(use_all())"), "{'SUCCESS'}", "{pool} {variables:?}\n{}", worker.log());
    stop(&worker);
}

#[test]
fn all_connections_heal_in_the_other_pools() {
    for pool in ["spawn", "solo", "threads", "gevent", "eventlet", "asyncio"] {
        all_connections_heal(pool, &[]);
    }
}

#[test]
fn all_connections_heal_without_the_cures_and_in_celerys_pools() {
    for pool in ["prefork", "threads"] {
        all_connections_heal(pool, &[(DELIVERY, "celery")]);
        all_connections_heal(pool, &[("OWN_REQUEST", "1")]);
    }
}

#[test]
fn a_running_task_stores_its_result_if_only_the_store_fails_over() {
    for delivery in ["standard", "celery"] {
        let (redis, mut project) = (HostedRedis::start(), Project::on_redis(APP).with(DELIVERY, delivery));
        project.backend = redis.url(1);
        let worker = project.worker(Program::Celeriac, &["-c", "1", "--without-mingle"]);
        project.in_app("use_all(); across.apply_async(task_id='across')");
        project.wait_for_notes("across", 1);
        redis.fail_over();
        project.release("across");
        let outcomes = project.in_app("print(outcome(app.AsyncResult('across')), use_all())");
        assert_eq!(outcomes, "SUCCESS {'SUCCESS'}", "{}", worker.log());
    }
}

#[test]
fn a_result_and_a_revoke_wait_for_an_address_that_moves_late() {
    let (redis, mut project) = (HostedRedis::start(), Project::on_redis(APP));
    project.backend = redis.url(1);
    let worker = project.worker(Program::Celeriac, &["-c", "1", "--without-mingle"]);
    project.in_app("across.apply_async(task_id='across')");
    project.wait_for_notes("across", 1);
    redis.swap();
    project.release("across");
    project.in_app("app.control.revoke('revoked', reply=True, limit=1, timeout=100)");
    // Far more than a store that can be read may refuse otherwise.
    redis.wait_for_refusals(80);
    redis.move_address();
    assert_eq!(project.in_app("print(outcome(app.AsyncResult('across')))"), "SUCCESS", "{}", worker.log());
    if worker.log().contains("Failed to mark task") {
        assert_eq!(project.in_app("print(outcome(app.AsyncResult('revoked')))"), "REVOKED");
    }
}

#[test]
fn limits_checkpoints_and_beat_go_on() {
    let tasks = "
import sys
sys.path.append(os.environ['PACKAGE'])
from celeriac import step
app.conf.celeriac_limits_url = os.environ['BACKEND']
app.conf.beat_schedule = {'tick': {'task': 'proj.tick', 'schedule': 0.5}}
@app.task
def tick(): note('tick')
@app.task(concurrency_limit=1)
def limited(): pass
@app.task(resumable=True, bind=True)
def resumed(self):
    step('once', note, 'step')
    if not self.request.retries: raise self.retry(countdown=0)
";
    let redis = HostedRedis::start();
    let package = workspace_root().join("python").display().to_string();
    let project = redis.project(&format!("{APP}{tasks}")).with("PACKAGE", package);
    let worker = project.worker(Program::Celeriac, &["-c", "1", "-B", "--without-mingle"]);
    let run_all = |round| {
        let outcomes = project.in_app("print({outcome(task.delay()) for task in (limited, resumed)})");
        assert_eq!((&*outcomes, project.notes("step").len()), ("{'SUCCESS'}", round), "{}", worker.log());
        project.wait_for_notes("tick", project.notes("tick").len() + 3);
    };
    run_all(1);
    redis.fail_over();
    run_all(2);
}

#[test]
fn a_program_in_rust_goes_on() {
    let redis = HostedRedis::start();
    let project = redis.project(APP);
    let worker = project.worker(Program::Hello, &["--without-mingle"]);
    let echo = || project.in_app("print(outcome(app.send_task('tasks.echo', [1])))");
    assert_eq!(echo(), "SUCCESS");
    redis.swap();
    redis.wait_for_refusals(1);
    redis.move_address();
    assert_eq!(echo(), "SUCCESS", "{}", worker.log());
}

#[test]
fn a_connection_to_a_read_only_database_is_replaced() {
    let (server, mut project) = (Postgres::start(), Project::on_redis(APP));
    project.backend = format!("db+{}", server.url("postgres"));
    project.variables.insert("BACKEND", project.broker.clone());
    let worker = project.worker(Program::Celeriac, &["-c", "1", "--without-mingle"]);
    project.in_app("outcome(count.delay())");
    let set = |value| {
        format!(
            "SET transaction_read_only = off; ALTER DATABASE postgres SET default_transaction_read_only = {value}"
        )
    };
    server.sql("postgres", &set("on"));
    server.crash();
    server.restart();
    let id = project.in_app("print(count.delay())");
    worker.wait_for_line("Cannot write the result", DEADLINE);
    server.sql("postgres", &set("off"));
    assert_eq!(project.in_app(&format!("print(outcome(app.AsyncResult('{id}')))")), "SUCCESS");
}

mod ci {
    use super::*;

    #[test]
    fn a_worker_that_loses_its_rights_finishes_its_task_before_it_exits() {
        let (broker, mut project) = (Redis::start(), Project::on_redis(APP));
        project.broker = broker.url(0);
        let worker = project.worker(Program::Celeriac, &["-c", "1", "--without-mingle"]);
        project.in_app("across.apply_async(task_id='across')");
        project.wait_for_notes("across", 1);
        broker.cli(&["ACL", "SETUSER", "default", "resetkeys"]);
        broker.cli(&["CLIENT", "KILL", "TYPE", "normal"]);
        worker.wait_for_line("The worker exits when its running tasks have ended", DEADLINE);
        project.release("across");
        assert_eq!(worker.wait(DEADLINE).code(), Some(1), "{}", worker.log());
        assert_eq!(project.in_app("print(app.AsyncResult('across').state)"), "SUCCESS", "{}", worker.log());
    }

    #[test]
    fn all_connections_heal_in_the_pool_prefork() {
        all_connections_heal("prefork", &[]);
    }
}
