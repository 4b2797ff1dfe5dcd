//! A write at the end of a Python task waits while its server refuses it, and is made later.

use celeriac_testkit::{Postgres, Process, Redis, eventually};

use crate::health::monitored::{Language, Monitored};
use crate::project::{DEADLINE, Program, Project, behind_proxy, held_tasks, stop};

const APP: &str = include_str!("apps/writes.py");
/// The messages that a task's end can send, in the order of the alphabet.
const WAYS: [&str; 6] = ["body", "callback", "errback", "replacement", "retry", "step"];

fn wait_until_sent(project: &Project, ways: &[&str]) {
    let mut sent = project.wait_for_notes("sent", ways.len());
    sent.sort();
    assert_eq!(sent, ways);
}

/// A project whose broker has a user of its own.
fn with_user(server: &Redis) -> Project {
    set_password(server, "old");
    let mut project = Project::on_redis(APP);
    project.broker = server.url(0).replace("//", "//shop:old@");
    project
}

/// Open connections stay.
fn set_password(server: &Redis, password: &str) {
    server.cli(&["ACL", "SETUSER", "shop", "on", "resetpass", &format!(">{password}"), "~*", "&*", "+@all"]);
}

/// Ends a task of each way while no process can log in, and then one that sends nothing.
fn refuse_logins(server: &Redis, project: &Project, pool: &str) -> Monitored {
    let worker = Monitored::start(project, Language::Python, &["-P", pool]);
    project.in_app(&format!("send(*{WAYS:?})\nquiet.delay()"));
    set_password(server, "new");
    project.release("go");
    project.wait_for_notes("quiet", 1);
    worker.wait_for("/readyz", 503, "wait");
    assert_eq!((project.notes("ended").len(), project.notes("sent").len()), (WAYS.len(), 0), "{pool}");
    worker
}

fn messages_wait_for_a_login(pool: &str, variables: &[&'static str]) {
    let server = Redis::start();
    let project = variables.iter().fold(with_user(&server), |project, name| project.with(name, "1"));
    let worker = refuse_logins(&server, &project, pool);
    set_password(&server, "old");
    wait_until_sent(&project, &WAYS);
    worker.wait_for("/readyz", 200, "ok");
    assert_eq!(project.in_app("print(*map(outcome, ['step', 'errback']))"), "SUCCESS KeyError");
    stop(&worker.process);
    assert_eq!((project.notes("ended").len(), project.notes("sent").len()), (WAYS.len(), WAYS.len()));
}

#[test]
fn messages_wait_in_every_kind_of_pool() {
    for pool in ["spawn", "solo", "threads", "gevent", "asyncio"] {
        messages_wait_for_a_login(pool, &[]);
    }
    messages_wait_for_a_login("prefork", &["OWN_REQUEST", "LATE"]);
}

#[test]
fn a_shutdown_names_what_waits_and_returns_late_tasks() {
    for variables in [&["LATE"][..], &["LATE", "OWN_REQUEST"]] {
        let server = Redis::start();
        let project = variables.iter().fold(with_user(&server), |project, name| project.with(name, "1"));
        let worker = refuse_logins(&server, &project, "prefork");
        stop(&worker.process);
        assert!(worker.process.log().contains("before it can write the message of first[step]"));
        set_password(&server, "old");
        let _next = project.worker(Program::Celeriac, &["-c", "1", "--without-mingle"]);
        wait_until_sent(&project, &WAYS);
    }
}

#[test]
fn a_shutdown_without_its_broker_fails_the_early_tasks_whose_messages_wait() {
    let (server, ways) = (Redis::start(), ["body", "retry", "step"]);
    let mut project = Project::on_redis(APP);
    project.broker = server.url(0);
    let worker = project.worker(Program::Celeriac, &["-c", "3", "--without-mingle"]);
    project
        .in_app("send('retry', 'step')\nchord([first.s('body')], second.si('').set(task_id='body')).delay()");
    project.wait_for_notes("began", ways.len());
    server.kill();
    project.release("go");
    project.wait_for_notes("ended", ways.len());
    stop(&worker);
    let states = project.in_app(&format!("print(*(app.AsyncResult(way).state for way in {ways:?}))"));
    assert_eq!(states, "FAILURE FAILURE FAILURE", "{}", worker.log());
}

#[test]
fn a_worker_takes_no_task_beyond_the_bound() {
    let (store, mut project) = (Redis::start(), Project::on_redis(APP));
    project.backend = store.url(0);
    store.cli(&["CONFIG", "SET", "maxmemory", "1"]);
    project.in_app("for _ in range(60): send_without_store('sized', 4 << 20, task_id='large')");
    let worker = project.worker(Program::Celeriac, &["-c", "1", "--without-mingle"]);
    worker.wait_for_line("Cannot write the result", DEADLINE);
    // A worker that went on would be at its last task by the time of these attempts.
    eventually(DEADLINE, "attempts", || {
        (worker.log().matches("Cannot write the result").count() > 6).then_some(())
    });
    assert!(project.wait_for_notes("sized", 30).len() < 45);
    store.cli(&["CONFIG", "SET", "maxmemory", "0"]);
    project.wait_for_notes("sized", 60);
}

#[test]
fn messages_wait_for_a_connection_to_postgresql() {
    let server = Postgres::start();
    server
        .sql("postgres", "CREATE ROLE shop LOGIN PASSWORD 'shop'; GRANT CREATE ON DATABASE postgres TO shop");
    let mut project = Project::on_postgres(APP).with("LATE", "1");
    project.broker = format!("postgresql://shop:shop@127.0.0.1:{}/postgres", server.port());
    let worker = Monitored::start(&project, Language::Python, &[]);
    project.in_app(&format!("send(*{WAYS:?})"));
    server.sql("postgres", "ALTER ROLE shop CONNECTION LIMIT 0");
    project.release("go");
    project.wait_for_notes("ended", WAYS.len());
    worker.process.wait_for_line("Cannot write the message", DEADLINE);
    server.sql("postgres", "ALTER ROLE shop CONNECTION LIMIT -1");
    wait_until_sent(&project, &WAYS);
}

#[test]
fn rabbitmq_gets_each_message_that_a_network_has_dropped() {
    for (way, pool) in [("retry", "prefork"), ("own", "prefork"), ("body", "threads"), ("own", "gevent")] {
        a_dropped_message_is_sent_again(way, pool);
    }
}

fn a_dropped_message_is_sent_again(way: &str, pool: &str) {
    let mut project = Project::on_rabbitmq(APP);
    project.send(&format!("send('{way}')"));
    let (url, proxy) = behind_proxy(&project.broker, std::time::Duration::ZERO);
    project.broker = url;
    let mut is_dropped = false;
    proxy.edit_requests(move |bytes| {
        // The record of a running task has that word too, but not as a header.
        let is_task = bytes.windows(10).any(|window| window == b"\x08argsreprS");
        (!is_task || std::mem::replace(&mut is_dropped, true)).then(|| bytes.to_vec())
    });
    project.release("go");
    let worker = project.worker(Program::Celeriac, &["-P", pool, "-c", "1", "--without-mingle"]);
    wait_until_sent(&project, &[way]);
    stop(&worker);
    assert_eq!((project.notes("ended").len(), project.notes("sent").len()), (1, 1), "{}", worker.log());
}

#[test]
fn a_message_that_is_too_large_fails_its_task_and_no_other() {
    let server = celeriac_testkit::RabbitMq::start_configured("max_message_size = 1048576");
    for confirms in [None, Some("no")] {
        let mut project =
            confirms.into_iter().fold(Project::on_redis(APP), |all, one| all.with("CONFIRM", one));
        project.broker = server.url();
        let worker = project.worker(Program::Celeriac, &["-c", "1", "--without-mingle"]);
        let flow = |size| format!("print(outcome((sized.s({size}) | second.s()).delay().id))");
        assert_eq!([2 << 20, 1].map(|size| project.in_app(&flow(size))), ["PreconditionFailed", "SUCCESS"]);
        stop(&worker);
    }
}

#[test]
fn a_worker_takes_no_task_until_its_tasks_can_send() {
    let (server, mut project) = (Redis::start(), Project::on_redis(APP));
    project.in_app("quiet.delay()");
    set_password(&server, "new");
    let url = server.url(0).replace("//", "//shop:old@");
    project.dir.write("proj.py", format!("{APP}\napp.conf.broker_write_url = '{url}'"));
    project.variables.insert("CELERY_BROKER_WRITE_URL", url);
    let worker = Process::start(&project.line(Program::Celeriac, "worker -l info -c 1 --without-mingle"));
    worker.wait_for_line("Tasks cannot send", DEADLINE);
    assert!(!worker.log().contains(" ready."));
    set_password(&server, "old");
    project.wait_for_notes("quiet", 1);
}

mod ci {
    use super::*;

    #[test]
    fn a_late_task_is_acknowledged_after_its_messages() {
        let server = Redis::start();
        let project = with_user(&server).with("LATE", "1");
        let worker = refuse_logins(&server, &project, "prefork");
        let held = || held_tasks(&server.cli(&["HVALS", "unacked"]));
        assert!(held() >= WAYS.len());
        set_password(&server, "old");
        wait_until_sent(&project, &WAYS);
        eventually(DEADLINE, "all are acknowledged", || (held() == 0).then_some(()));
        worker.wait_for("/readyz", 200, "ok");
    }

    #[test]
    fn results_outlast_their_child_and_a_full_store() {
        let (store, mut project) = (Redis::start(), Project::on_redis(APP));
        project.backend = store.url(0);
        store.cli(&["CONFIG", "SET", "maxmemory", "1"]);
        let worker = project.worker(Program::Celeriac, &["-c", "1", "--without-mingle"]);
        project
            .in_app("send_without_store('sized', 1, task_id='a')\nsend_without_store('stuck', task_id='b')");
        worker.wait_for_line("Task handler raised error: TimeLimitExceeded", DEADLINE);
        store.cli(&["CONFIG", "SET", "maxmemory", "0"]);
        assert_eq!(project.in_app("print(*map(outcome, 'ab'))"), "SUCCESS TimeLimitExceeded");
    }

    #[test]
    fn a_chord_follows_a_task_that_ends_while_the_store_is_away() {
        let (store, mut project) = (Redis::start(), Project::on_redis(APP));
        project.backend = store.url(0);
        let worker = project.worker(Program::Celeriac, &["-c", "1", "--without-mingle"]);
        project.in_app("fan_out()");
        store.stop();
        project.release("go");
        project.wait_for_notes("ended", 2);
        worker.wait_for_line("succeeded in", DEADLINE);
        store.restart();
        wait_until_sent(&project, &["a", "b", "c", "d", "e", "f"]);
    }

    #[test]
    fn a_next_step_that_rabbitmq_has_not_confirmed_is_sent_again() {
        a_dropped_message_is_sent_again("step", "prefork");
    }
}
