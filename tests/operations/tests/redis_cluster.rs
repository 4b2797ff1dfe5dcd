//! A Python app whose broker and result store are a Redis Cluster.

use std::time::Duration;

use celeriac_testkit::{Process, Redis, RedisCluster, Signal, Tls, eventually, free_port, workspace_root};

use crate::project::{DEADLINE, Program, Project, output, start, stop};

const APP: &str = include_str!("apps/on_cluster.py");
const WORKERS: [Program; 2] = [Program::Celeriac, Program::Celery];

fn at(url: &str) -> Project {
    Project::at(APP, url.to_owned(), url.to_owned())
        .with("PYTHONPATH", workspace_root().join("python").display().to_string())
}

fn on(node: &Redis) -> Project {
    at(&format!("rediscluster://127.0.0.1:{}", node.port()))
}

/// On the shared cluster, with a tag of its own for the broker, and another for the results.
fn with_own_tags(url: &str) -> Project {
    let [broker, store] = [(); 2].map(|()| celeriac_testkit::unique_name());
    let settings = serde_json::json!({
        "broker_transport_options": {"hash_tag": broker},
        "result_backend_transport_options": {"global_keyprefix": format!("{{{store}}}")},
    });
    at(url).with("SETTINGS", settings.to_string())
}

/// Changes the cluster while a client sends, and returns what that prints in the end.
fn under_load(project: &Project, program: Program, change: impl FnOnce()) -> String {
    let worker = project.worker(program, &["-c", "2"]);
    let client =
        Process::start(project.any_command("python").args(["-c", "import proj; proj.keep_ordering()"]));
    project.wait_for_notes("sent", 3);
    change();
    project.wait_for_notes("sent", project.notes("sent").len() + 3);
    project.release("calm");
    assert!(client.wait(DEADLINE).success(), "{}\n{}", client.log(), worker.log());
    assert!(worker.exit_status().is_none(), "{}", worker.log());
    client.stdout().trim().to_owned()
}

fn a_moving_slot_refuses_no_send(program: Program) {
    let cluster = RedisCluster::start();
    let project = on(cluster.other());
    let printed = under_load(&project, program, || cluster.move_keys(Duration::from_secs(5)));
    assert_eq!(printed, "0 {105}", "{:?}", project.notes("refused"));
}

fn the_replica_of_the_only_node_in_the_url_takes_over(end: impl FnOnce(&Redis)) {
    let cluster = RedisCluster::start();
    let printed = under_load(&on(cluster.owner()), Program::Celeriac, || _ = cluster.fail_over(end));
    assert!(printed.ends_with(" {105}"), "{printed}");
}

/// Two tasks run before the `change`, and the others are prefetched. They end when it releases `go`.
fn repeats_no_task(change: impl FnOnce(&RedisCluster, &Project, &Process)) {
    let cluster = RedisCluster::start();
    let project = on(cluster.other());
    project.in_app("for n in range(4): late.delay(f'late {n}'), early.delay(f'early {n}')");
    let worker = project.worker(Program::Celeriac, &["-P", "threads", "-c", "2", "--without-mingle"]);
    project.wait_for_notes("starts", 2);
    change(&cluster, &project, &worker);
    project.wait_for_notes("ends", 8);
    worker.wait_for_line("Connection to broker lost", DEADLINE);
    let has_leases = || cluster.owner().cli(&["HVALS", "{celeriac}unacked"]).contains("argsrepr");
    eventually(DEADLINE, "the end of the leases", || (!has_leases()).then_some(()));
    // A repeat would be ahead of this task.
    project.in_app("tax.delay(1).get(timeout=100)");
    stop(&worker);
    assert_eq!(project.notes("starts").len(), 8, "{:?}\n{}", project.notes("starts"), worker.log());
}

/// Waits until the monitor has a task that has succeeded.
fn see_in_monitor(project: &Project, send: &str) {
    let monitor =
        start(project.line(Program::Celeriac, "monitor").env("FLOWER_PORT", "0"), "The monitor is at ");
    let line = monitor.wait_for_line("The monitor is at ", DEADLINE);
    let url = line.split_whitespace().last().unwrap().replace("/?", "/api/tasks?");
    let script = format!("{send}\nimport urllib.request\nprint(urllib.request.urlopen({url:?}).read())");
    eventually(DEADLINE, "a task in the monitor", || {
        project.in_app(&script).contains("SUCCESS").then_some(())
    });
}

#[test]
fn tasks_that_end_while_the_slot_moves_run_once() {
    repeats_no_task(|cluster, project, _| {
        std::thread::scope(|scope| {
            let from = cluster.owner();
            scope.spawn(|| cluster.move_keys(Duration::from_secs(4)));
            let has_begun = || from.cli(&["CLUSTER", "NODES"]).contains("->-");
            eventually(DEADLINE, "the move", || has_begun().then_some(()));
            project.release("go");
        });
    });
}

/// The worker is frozen, so that it sees only the end of the move.
#[test]
fn tasks_that_outlast_a_quick_move_run_once() {
    repeats_no_task(|cluster, project, worker| {
        worker.signal(Signal::STOP);
        cluster.move_keys(Duration::ZERO);
        project.release("go");
        worker.signal(Signal::CONT);
    });
}

#[test]
fn the_replica_of_a_killed_master_takes_over() {
    the_replica_of_the_only_node_in_the_url_takes_over(Redis::kill);
}

#[test]
fn a_server_without_patterns_needs_no_setting() {
    let options = format!("--cluster-enabled yes --cluster-port {} --rename-command PSUBSCRIBE", free_port());
    let node = Redis::start_with(&Vec::from_iter(options.split(' ').chain([""])));
    node.cli(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]);
    eventually(DEADLINE, "a cluster", || node.cli(&["CLUSTER", "INFO"]).contains("state:ok").then_some(()));
    let project = on(&node);
    let ours = project.worker(Program::Celeriac, &["-c", "1", "-n", "ours@h", "-E"]);
    ours.wait_for_line("gossip: leading", DEADLINE);
    let _theirs = project.worker(Program::Celery, &["-P", "solo", "-n", "theirs@h", "-Q", "other"]);
    ours.wait_for_line("theirs@h", DEADLINE);
    let script = "late = tax.apply_async([1], countdown=1)\n\
                      print(sorted(app.control.inspect(timeout=100, limit=2).ping()))\n\
                      app.control.revoke('gone', reply=True, timeout=100, limit=2)\n\
                      print(repr(tax.apply_async([1], task_id='gone').get(timeout=100, propagate=False)), late.get(timeout=100))";
    assert_eq!(project.in_app(script), "['ours@h', 'theirs@h']\nTaskRevokedError('revoked') 2");
    see_in_monitor(&project, "tax.delay(1).get(timeout=100)");
    assert!(!ours.log().contains("falling back"), "{}", ours.log());
}

#[test]
fn workflows_countdowns_and_pings_work_on_both_workers() {
    for program in WORKERS {
        let project = with_own_tags(&celeriac_testkit::redis_cluster().url(""));
        let worker = project.worker(program, &["-c", "2", "--without-mingle"]);
        let script = "import asyncio, celeriac.aio\n\
                          print(order().delay().get(timeout=100), tax.apply_async([1], countdown=0.2).get(timeout=100))\n\
                          print(asyncio.run(celeriac.aio.wait(tax.delay(2))), len(app.control.ping(timeout=100, limit=1)))";
        assert_eq!(project.in_app(script), "105 2\n3 1", "{}", worker.log());
        if program == Program::Celeriac {
            let stats = project.in_app("print(app.control.inspect(timeout=100, limit=1).stats())");
            assert!(stats.contains("'redis_results': 'on'"), "{stats}");
        }
    }
}

mod ci {
    use super::*;

    #[test]
    fn a_moving_slot_refuses_no_send() {
        super::a_moving_slot_refuses_no_send(Program::Celeriac);
    }

    /// On one channel, a worker would hear its own questions, and every message for any other.
    #[test]
    fn gossip_keeps_its_channels_without_fanout_patterns() {
        let settings = r#"{"broker_transport_options": {"fanout_patterns": false}}"#;
        let server = Redis::start();
        let project = at(&server.url(0)).with("SETTINGS", settings);
        let worker = project.worker(Program::Celeriac, &["-c", "1"]);
        worker.wait_for_line("gossip: leading", DEADLINE);
        let channels = server.cli(&["PUBSUB", "CHANNELS", "/0.celeriac.cluster.*"]);
        assert!(channels.contains("/all.beat") && channels.contains("/node."), "{channels}");
        assert_eq!(server.cli(&["PUBSUB", "NUMPAT"]).trim(), "0");
    }

    #[test]
    fn the_url_of_one_server_gets_the_remedy() {
        let project = at(&celeriac_testkit::redis_cluster().owner().url(0));
        let worker = project.run(Program::Celeriac, &["-A", "proj", "worker", "-c", "1"]);
        assert!(
            worker.code != Some(0) && worker.stderr.matches("rediscluster://").count() == 1,
            "{worker:?}"
        );
        let check = project.run(Program::Celeriac, &["-A", "proj", "check"]);
        assert!(check.code == Some(1) && check.stdout.matches("rediscluster://").count() == 2, "{check:?}");
    }

    #[test]
    fn the_url_of_a_cluster_gets_the_remedy() {
        let server = Redis::start();
        let project = on(&server);
        let worker = Process::start(&project.line(Program::Celeriac, "worker -c 1"));
        worker.wait_for_line("it is no cluster, so use the scheme redis://", DEADLINE);
    }
}

#[test]
fn a_moving_slot_refuses_no_send_with_celerys_worker() {
    a_moving_slot_refuses_no_send(Program::Celery);
}

#[test]
fn the_replica_of_a_frozen_master_takes_over() {
    the_replica_of_the_only_node_in_the_url_takes_over(|master| master.signal(Signal::STOP));
}

#[test]
fn a_limit_holds_while_its_slot_moves() {
    let cluster = RedisCluster::start();
    let project = on(cluster.other()).with("FEATURES", "1");
    let _workers = ["a@h", "b@h"].map(|name| project.worker(Program::Celeriac, &["-c", "2", "-n", name]));
    project.in_app("for number in range(150): limited.delay(number)");
    project.wait_for_notes("limited", 20);
    cluster.move_keys(Duration::from_secs(3));
    let has_ended = |notes: &[String], number| notes.contains(&format!("end {number}"));
    let all =
        || Some(project.notes("limited")).filter(|notes| (0..150).all(|number| has_ended(notes, number)));
    let notes = eventually(DEADLINE, "all tasks", all);
    assert!(
        notes.as_chunks().0.iter().all(|[first, next]| first.replace("begin", "end") == *next),
        "{notes:?}"
    );
}

/// The cluster names its nodes by their addresses, and their certificate is only for the name in the URL.
#[test]
fn tls_and_a_user_work_on_every_node() {
    let tls = Tls::generate();
    tls.issue("server", "rsa:2048", "subjectAltName=DNS:localhost");
    let [certificate, key, authority] =
        [tls.certificate(), tls.key(), tls.authority()].map(|path| path.display().to_string());
    let cluster = RedisCluster::start_with(|options| {
        let own = format!(
            "--tls-port {} --tls-cert-file {certificate} --tls-key-file {key} --tls-ca-cert-file {authority} \
             --tls-auth-clients no --tls-cluster yes --tls-replication yes",
            free_port()
        );
        Redis::start_with(&Vec::from_iter(options.iter().copied().chain(own.split_whitespace())))
    });
    let set_password = |password: &str| {
        let rules =
            ["ACL", "SETUSER", "app", "on", "resetpass", &format!(">{password}"), "~*", "&*", "+@all"];
        cluster.nodes().iter().for_each(|node| drop(node.cli(&rules)));
    };
    set_password("secret");
    let port = cluster.other().cli(&["CONFIG", "GET", "tls-port"]);
    let address = format!("localhost:{}?ssl_ca_certs={authority}", port.lines().nth(1).unwrap());
    let project = at(&format!("rediss+cluster://app:secret@{address}"))
        .with("FEATURES", "1")
        .with("SETTINGS", r#"{"celeriac_keep_revokes": true}"#);
    let rust = project.worker(Program::Hello, &["-Q", "rust", "-n", "rust@h", "--without-mingle"]);
    project.in_app("app.control.revoke('kept')");
    let worker = project.worker(Program::Celeriac, &["-c", "2", "--without-mingle"]);
    let script = "print((tax.s(1) | app.signature('tasks.add', [5], queue='rust') | tax.s()).delay().get(timeout=100))\n\
                  print(repr(tax.apply_async([1], task_id='kept').get(timeout=100, propagate=False)))\n\
                  limited.delay(1).get(timeout=100), resumable.delay().get(timeout=100)";
    assert_eq!(project.in_app(script), "8\nTaskRevokedError('revoked')", "{}", worker.log());
    assert_eq!(project.notes("items"), ["0", "1", "2"]);
    output(&project.line(Program::Celeriac, "check"));
    [rust, worker].iter().for_each(stop);

    let project = at(&format!("redisscluster://{address}&credential_provider=proj.Tokens"));
    project.dir.write("token", "secret");
    let worker = project.worker(Program::Celeriac, &["-c", "1", "--without-mingle"]);
    project.dir.write("token", "changed");
    set_password("changed");
    cluster.switch_over();
    assert_eq!(project.in_app("print(order().delay().get(timeout=100))"), "105", "{}", worker.log());
}

#[test]
fn flower_shows_the_lengths_of_the_queues() {
    let (project, port) = (with_own_tags(&celeriac_testkit::redis_cluster().url("")), free_port());
    project.in_app("tax.delay(1), tax.delay(2)");
    let mut flower = project.line(Program::Celery, &format!("flower --address=127.0.0.1 --port={port}"));
    let _flower = start(flower.env("FLOWER_UNAUTHENTICATED_API", "true"), "Connected to rediscluster://");
    let script = format!(
        "import urllib.request as u; print(u.urlopen('http://127.0.0.1:{port}/api/queues/length').read())"
    );
    let lengths = project.python(&script);
    assert!(lengths.contains(r#""name": "celery", "messages": 2"#), "{lengths}");
}
