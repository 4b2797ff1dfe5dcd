//! How kombu and redis-py connect. Each row of the table is observed on the workers that it names.

use std::time::Duration;

use celeriac_testkit::{DeadAddress, Process, Proxy, Redis, Resolver, Signal, eventually};

use crate::project::{DEADLINE, Program, Project};

const APP: &str = include_str!("../apps/redis_connections.py");
/// Longer than every timeout for connecting.
const SLOW: Duration = Duration::from_millis(5500);
const RETRY: &str = "Trying again";

macro_rules! table {
    ($($row:ident: $($program:ident),+;)+) => {
        mod table {
            $(#[test]
            fn $row() {
                $(super::$row(super::Scene::new(super::Program::$program));)+
            })+
        }
    };
}

table! {
    no_timeout_covers_a_look_up: Celeriac, Celery;
    dead_and_closed_addresses_are_passed_over: Celeriac, Celery;
    a_name_is_looked_up_at_each_attempt: Celeriac, Celery;
    the_connect_timeout_does_not_cover_the_login: Celeriac, Celery;
    sockets_get_their_options: Celeriac, Celery;
    a_refused_login_is_retried: Celeriac, Celery;
    a_refused_login_ends_a_worker_that_may_not_retry: Celeriac, Celery;
    any_refusal_while_connecting_is_retried: Celeriac, Celery;
    a_denied_queue_ends_a_worker: Celeriac, Celery;
    a_stalled_server_is_waited_for: Celeriac, Celery;
    // kombu replaces single sockets, if any, and keeps its connection.
    socket_timeout_ends_that_wait: Celeriac;
    a_cold_shutdown_ends_that_wait: Celeriac;
    forgotten_connections_are_replaced: Celeriac;
    a_host_without_power_is_left: Celeriac;
}

/// Clients reach the server directly, and the worker as its row says.
struct Scene {
    program: Program,
    server: Redis,
    project: Project,
}

impl Scene {
    fn new(program: Program) -> Self {
        let server = Redis::start();
        Scene { program, project: Project::at(APP, server.url(0), String::new()), server }
    }

    fn set_options(&mut self, options: &str) {
        self.project.variables.insert("SETTINGS", format!("{{'broker_transport_options': {{{options}}}}}"));
    }

    /// The server's URL with the name `redis.test`.
    fn named(&mut self, delay: Duration, addresses: &[&str]) -> (String, Resolver) {
        let resolver = Resolver::build();
        resolver.set("redis.test", delay, addresses);
        self.project.variables.extend(resolver.env());
        (self.server.url(0).replace("127.0.0.1", "redis.test"), resolver)
    }

    fn behind_proxy(&self) -> (String, Proxy) {
        let proxy = Proxy::start(self.server.port());
        (format!("redis://127.0.0.1:{}/0", proxy.port()), proxy)
    }

    /// Returns the user's URL.
    fn set_user(&self, rule: &str) -> String {
        self.server.cli(&["ACL", "SETUSER", "shop", "on", ">word", "~*", "&*", "+@all", rule]);
        self.server.url(0).replace("//", "//shop:word@")
    }

    fn start(&self, url: &str) -> Process {
        let mut command =
            self.project.line(self.program, "worker -l info -c 1 --without-mingle --without-gossip");
        Process::start(command.env("CELERY_BROKER_URL", url))
    }

    fn run_task(&self, worker: &Process) {
        let id = self.project.in_app("print(note.delay('any').id)");
        worker.wait_for_line(&format!("{id}] succeeded"), DEADLINE);
    }

    fn start_and_run_task(&self, url: &str) -> Process {
        let worker = self.start(url);
        self.run_task(&worker);
        worker
    }

    fn ping(&self) {
        self.project.in_app("while not app.control.ping(timeout=3, limit=1): pass");
    }
}

fn no_timeout_covers_a_look_up(mut scene: Scene) {
    scene.set_options("'socket_connect_timeout': 2");
    let (url, _resolver) = scene.named(Duration::from_millis(2500), &["127.0.0.1"]);
    scene.start_and_run_task(&url);
}

fn dead_and_closed_addresses_are_passed_over(mut scene: Scene) {
    scene.set_options("'socket_connect_timeout': 2");
    let _dead = DeadAddress::bind("127.0.0.2", scene.server.port());
    let (url, _resolver) = scene.named(Duration::ZERO, &["127.0.0.2", "127.0.0.3", "127.0.0.1"]);
    scene.start_and_run_task(&url);
}

fn a_name_is_looked_up_at_each_attempt(mut scene: Scene) {
    let (url, resolver) = scene.named(Duration::ZERO, &[]);
    let worker = scene.start(&url);
    worker.wait_for_line(RETRY, DEADLINE);
    resolver.set("redis.test", Duration::ZERO, &["127.0.0.1"]);
    scene.run_task(&worker);
}

fn the_connect_timeout_does_not_cover_the_login(mut scene: Scene) {
    scene.set_options("'socket_connect_timeout': 0.3");
    let proxy = Proxy::with_delay(scene.server.port(), Duration::from_millis(500));
    scene.start(&format!("redis://127.0.0.1:{}/0", proxy.port())).wait_for_line("Connected to", DEADLINE);
}

fn sockets_get_their_options(mut scene: Scene) {
    scene
        .set_options("'client_name': 'shop', 'socket_keepalive': True, 'socket_keepalive_options': {4: 900}");
    let _worker = scene.start_and_run_task(&scene.server.url(0));
    assert!(scene.server.cli(&["CLIENT", "LIST"]).contains("name=shop"));
    // The remote port, and the state "established". Timer 2 is that of keepalive, in hundredths of a second.
    let connected = format!(":{:04X} 01 ", scene.server.port());
    let timer = |rest: &str| u32::from_str_radix(rest.split(' ').nth(1)?.strip_prefix("02:")?, 16).ok();
    eventually(DEADLINE, "keepalive on all sockets", || {
        let sockets = std::fs::read_to_string("/proc/net/tcp").unwrap();
        let timers: Vec<_> =
            sockets.lines().filter_map(|line| Some(timer(line.split_once(&connected)?.1))).collect();
        (!timers.is_empty() && timers.iter().all(|left| matches!(left, Some(60_000..=90_000)))).then_some(())
    });
}

fn a_cold_shutdown_ends_that_wait(scene: Scene) {
    let worker = scene.start_and_run_task(&scene.server.url(0));
    scene.server.signal(Signal::STOP);
    worker.signal(Signal::QUIT);
    assert!(worker.wait(DEADLINE).code().is_some());
}

fn a_refused_login_is_retried(scene: Scene) {
    let worker = scene.start(&scene.set_user("off"));
    let retries = || worker.log().matches(RETRY).count();
    worker.wait_for_line(RETRY, DEADLINE);
    scene.set_user("on");
    scene.run_task(&worker);
    let before = retries();
    scene.server.cli(&["ACL", "DELUSER", "shop"]);
    eventually(DEADLINE, "a retry of the running worker", || (retries() > before).then_some(()));
    scene.set_user("on");
    scene.run_task(&worker);
    scene.ping();
}

fn a_refused_login_ends_a_worker_that_may_not_retry(mut scene: Scene) {
    scene.project.variables.insert("SETTINGS", "{'broker_connection_retry_on_startup': False}".to_owned());
    assert_eq!(scene.start(&scene.set_user("off")).wait(DEADLINE).code(), Some(1));
}

fn any_refusal_while_connecting_is_retried(scene: Scene) {
    for url in [scene.set_user("-ping"), scene.server.url(0).replace("/0", "/100000")] {
        scene.start(&url).wait_for_line(RETRY, DEADLINE);
    }
}

fn a_denied_queue_ends_a_worker(scene: Scene) {
    assert_eq!(scene.start(&scene.set_user("resetkeys")).wait(DEADLINE).code(), Some(1));
}

fn a_stalled_server_is_waited_for(scene: Scene) {
    let worker = scene.start(&scene.server.url(0));
    scene.project.in_app("fail_when_released.delay('late')");
    scene.project.wait_for_notes("late", 1);
    scene.server.signal(Signal::STOP);
    // The length of the stall is the fault: it outlasts a health check and the timeout of TCP.
    std::thread::sleep(Duration::from_secs(50));
    scene.project.release("late");
    worker.wait_for_line("raised unexpected", DEADLINE);
    scene.server.signal(Signal::CONT);
    scene.run_task(&worker);
    assert!(!worker.log().contains("Connection to broker lost"), "{}", worker.log());
    assert_eq!(scene.project.notes("late").len(), 1);
}

fn socket_timeout_ends_that_wait(mut scene: Scene) {
    scene.set_options("'socket_timeout': 3, 'health_check_interval': 2");
    let worker = scene.start_and_run_task(&scene.server.url(0));
    scene.server.signal(Signal::STOP);
    worker.wait_for_line("Connection to broker lost", DEADLINE);
    scene.server.signal(Signal::CONT);
    scene.run_task(&worker);
}

fn forgotten_connections_are_replaced(mut scene: Scene) {
    scene.set_options("'health_check_interval': 2");
    let (url, proxy) = scene.behind_proxy();
    let worker = scene.start_and_run_task(&url);
    scene.ping();
    proxy.connections().iter().for_each(|connection| connection.hold(true));
    scene.run_task(&worker);
    scene.ping();
}

fn a_host_without_power_is_left(scene: Scene) {
    let (url, proxy) = scene.behind_proxy();
    let worker = scene.start_and_run_task(&format!("{url};{}", scene.server.url(0)));
    scene.ping();
    proxy.lose_power();
    scene.run_task(&worker);
    scene.ping();
}

#[test]
fn a_command_fails_for_a_refused_login() {
    let mut scene = Scene::new(Program::Celeriac);
    scene.project.broker = scene.set_user("off");
    for words in [&["call", "proj.note"][..], &["inspect", "ping"], &["-A", "proj", "check"]] {
        let command = Process::start(&scene.project.command(Program::Celeriac, words));
        assert!(
            !command.wait(DEADLINE).success() && command.log().contains("WRONGPASS"),
            "{}",
            command.log()
        );
    }
}

#[test]
fn a_result_is_read_behind_a_slow_name() {
    let mut scene = Scene::new(Program::Celeriac);
    let (url, _resolver) = scene.named(SLOW, &["127.0.0.1"]);
    scene.project.backend = url;
    let reader = Process::start(&scene.project.command(Program::Celeriac, &["result", "one"]));
    let is_subscribed = || scene.server.cli(&["PUBSUB", "CHANNELS"]).contains("meta-one").then_some(());
    eventually(DEADLINE, "a subscription", is_subscribed);
    scene.project.backend = scene.server.url(0);
    scene.project.in_app("app.backend.mark_as_done('one', 42)");
    reader.wait_for_line("42", DEADLINE);
}

#[test]
fn an_unread_parameter_is_named() {
    let mut project = Project::on_redis(APP);
    project.broker += "?socket_read_size=9";
    let worker = project.worker(Program::Hello, &[]);
    assert!(worker.log().contains("socket_read_size has no effect"), "{}", worker.log());
}
