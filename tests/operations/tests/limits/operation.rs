//! What operators see and do.

use celeriac_testkit::{Process, Redis, eventually, free_port, redis};

use super::{APP, URL, on_each, on_rabbitmq};
use crate::project::{DEADLINE, Program, Project, output, redis_cli, start, stop};

fn run(project: &Project, line: &str) -> (Option<i32>, String) {
    let process = Process::start(&project.line(Program::Celeriac, line));
    (process.wait(DEADLINE).code(), process.log())
}

#[test]
fn a_purge_reaches_the_waiting_tasks_of_its_queues() {
    let project = super::on_redis();
    let _worker = project.worker(Program::Celeriac, &["-Q", "celery,a,b", "-c", "2", "--without-mingle"]);
    project.send("sync.delay('holder', waits=True)");
    project.wait_for_store(1, 0);
    project.send("for queue in 'celery', 'a', 'b': sync.apply_async([queue], queue=queue)");
    project.wait_for_store(1, 3);
    assert!(output(&project.line(Program::Celeriac, "purge -f -Q a,b -X b")).contains("Deleted 1 task."));
    stop(&project.worker(Program::Celeriac, &["--purge", "-n", "second", "-c", "1", "--without-mingle"]));
    project.wait_for_store(1, 1);
    project.release("holder");
    assert_eq!(project.started(2), "holder b");
}

#[test]
fn the_command_the_monitor_and_the_metrics_show_holders_and_waiting_tasks() {
    let project = on_rabbitmq();
    let [health, web] = [free_port(), free_port()].map(|port| format!("127.0.0.1:{port}"));
    let worker = project.worker(Program::Celeriac, &["-n", "only@h", "-c", "2", "--http", &health]);
    project
        .in_app("for n in range(4): sync.apply_async(['0', '<b>\\x1b'], {'waits': True}, task_id=f'id{n}')");
    project.wait_for_store(1, 3);
    let words = |line: &str| {
        output(&project.line(Program::Celeriac, line)).split_whitespace().collect::<Vec<_>>().join(" ")
    };
    let (list, key) = (words("limits"), words("limits show crm:<b>\x1b"));
    assert!(
        list.contains(r"concurrency:crm:<b>\u{1b} 1 at once 1 3 ")
            && list.ends_with("1 key, 1 running, 3 waiting, 1 worker"),
        "{list}"
    );
    assert!(
        key.contains("id0 proj.sync celery on only@h") && key.contains("id3 proj.sync celery waiting"),
        "{key}"
    );
    assert!(words("show queues").contains("celery 3 "));

    let port = web.rsplit(':').next().unwrap();
    let _monitor = start(
        &project.line(Program::Celeriac, &format!("monitor --unauthenticated-api --port={port}")),
        "The monitor is at",
    );
    for (address, path, texts) in [
        (
            &health,
            "/metrics",
            &["celeriac_queue_messages{queue=\"celery\"} 3", "celeriac_limits_permits 1"][..],
        ),
        (&web, "/metrics", &["celeriac_monitor_queue_depth{queue=\"celery\"} 3"]),
        (&web, "/limits", &["1 at once", "only@h", "crm:&#60;b&#62;"]),
        (&web, "/limits?key=crm:%3Cb%3E%1B", &["id0", "id3"]),
    ] {
        project.wait_for_page(address, path, texts);
    }
    assert_eq!(run(&project, "limits purge --queue other"), (Some(0), "Deleted 0 tasks.\n".to_owned()));
    assert_eq!(run(&project, "limits purge --all"), (Some(0), "Deleted 3 tasks.\n".to_owned()));
    project.release("0");
    stop(&worker);
    assert_eq!(project.started(1), "0");
}

#[test]
fn an_operator_finds_out_why_a_task_waits_and_ends_that() {
    let (store, port) = (Redis::start(), free_port());
    let (project, web) = (on_rabbitmq().with(URL, store.url(0)), format!("127.0.0.1:{port}"));
    let _monitor = start(
        &project.line(Program::Celeriac, &format!("monitor --unauthenticated-api --port={port}")),
        "Connected to",
    );
    let worker = project.worker(Program::Celeriac, &["-n", "only@h", "-c", "3", "-E"]);
    project.in_app(
        "for task, id in (sync, 'holder'), (sync, 'waits'), (once, 'first'), (once, 'second'):
    task.apply_async(['0'], {'waits': True}, task_id=id, link_error=errback.s())
outcome(app.AsyncResult('second'))",
    );
    project.wait_for_store(2, 1);
    let shown = output(&project.line(Program::Celeriac, "limits show waits"));
    assert!(shown.contains("for the key concurrency:crm:a") && shown.contains("holder"), "{shown}");
    project.wait_for_page(&web, "/task/waits", &["for the key concurrency:crm:a", "/task/holder"]);
    project.wait_for_page(&web, "/task/second", &["duplicate of", "/task/first"]);
    project.wait_for_page(&web, "/limits", &["unique:k", "free-key"]);
    project.wait_for_page(&web, "/queue/celery", &["For their limits"]);

    assert_eq!(run(&project, "limits cancel --key crm:a"), (Some(0), "Cancelled 1 task.\n".to_owned()));
    let (_, freed) = run(&project, "limits free k");
    assert!(freed.starts_with("Freed unique:k#") && freed.ends_with(" from the task first.\n"), "{freed}");
    let outcomes = project.in_app("print(outcome(app.AsyncResult('waits')), outcome(once.delay('third')))");
    assert_eq!(outcomes, "TaskRevokedError('expired') 'third'");
    assert_eq!(project.wait_for_notes("errbacks", 2)[1], "TaskRevokedError('expired')");

    store.cli(&["FLUSHALL"]);
    worker.wait_for_line("has lost data", DEADLINE);
    project.wait_for_page(&web, "/", &["The limit store lost data"]);
    project.release("0");
    stop(&worker);
    store.kill();
    project.wait_for_page(&web, "/", &["The limit store is down"]);
}

#[test]
fn a_wait_counts_from_the_arrival() {
    let (project, health) = (on_rabbitmq(), format!("127.0.0.1:{}", free_port()));
    let worker = project.worker(Program::Celeriac, &["-c", "2", "--http", &health]);
    project.in_app("late.delay('holder', waits=True)\nsync.delay('next')");
    eventually(DEADLINE, "a second of waiting", || {
        project.keys("")["keys"][0]["next"][0]["seconds"].as_f64().filter(|seconds| *seconds > 1.5)
    });
    project.release("holder");
    let series =
        [r#"wait_seconds_bucket{task="proj.sync",le="1.0"} 0"#, r#"wait_seconds_count{task="proj.sync"} 1"#];
    project.wait_for_page(&health, "/metrics", &series);
    stop(&worker);
}

#[test]
fn waiting_tasks_return_to_their_queue_for_celerys_worker() {
    on_each(|project| {
        let worker = project.limited_worker("only", "2");
        project.send("for n in range(251): sync.delay(str(n), waits=n == 0)");
        project.wait_for_store(1, 250);
        project.started(1);
        let (code, refusal) = run(&project, "limits return");
        assert!(code == Some(1) && refusal.contains("only@h"), "{refusal}");
        worker.kill();
        assert_eq!(run(&project, "limits return"), (Some(0), "Returned 250 tasks.\n".to_owned()));
        assert_eq!(project.keys("")["key_count"], 0);
        let project = project.with(URL, "false");
        let _celery = project.worker(Program::Celery, &["-P", "solo", "--without-mingle"]);
        let numbers: Vec<_> = (0..251).map(|number| number.to_string()).collect();
        assert_eq!(project.wait_for_notes("started", 251), numbers);
    });
}

/// Another loopback address gives the broker another name, as another host name does.
#[test]
fn a_new_name_of_a_local_broker_leaves_nothing_behind() {
    let store = redis().fresh_url();
    let mut project = Project::on_redis(APP).with(URL, &store);
    for (count, host) in [(1, "127.0.0.1"), (2, "localhost")] {
        project.broker = project.broker.replace("127.0.0.1", host);
        let worker = project.limited_worker("only", "1");
        project.send(&format!("sync.delay('{host}')"));
        project.started(count);
        stop(&worker);
        assert_eq!(redis_cli(&store, &["ZCARD", "celeriac.limits.brokers"]), "1");
        // Each address has one label that all machines share, for the tasks of old releases. One marks the app.
        assert_eq!(redis_cli(&project.broker, &["HLEN", "celeriac.labels"]), (2 + count).to_string());
    }
}

#[test]
fn the_worker_and_the_check_warn_of_what_defeats_the_limits() {
    let store = Redis::start_with(&[
        "--appendonly",
        "no",
        "--maxmemory",
        "100mb",
        "--maxmemory-policy",
        "allkeys-lru",
    ]);
    let project = Project::on_rabbitmq(&format!(
        "{APP}\n@limited(concurency_limit=1)\ndef typo(self): pass
@limited(unique=True, unique_key='{{user}}')\ndef mixed(self, user): pass"
    ))
    .with(URL, "false");
    let _without = project.limited_worker("without", "2");
    project.in_app("for label in 'ab': sync.delay(label, waits=True)");
    project.started(2);
    ["a", "b"].iter().for_each(|label| project.release(label));

    let _celery = project.worker(Program::Celery, &["-P", "solo", "-n", "celery@h", "--without-mingle"]);
    let project = project.with(URL, store.url(0));
    let _apart =
        project.worker(Program::Celery, &["-P", "solo", "-n", "apart@h", "-Q", "other", "--without-mingle"]);
    let own = project.limited_worker("own", "1");
    own.wait_for_line("appendonly is off", DEADLINE);
    let warning = |name| format!("{name}@h consumes from celery and does not obey limits");
    ["without", "celery"].into_iter().for_each(|name| drop(own.wait_for_line(&warning(name), DEADLINE)));
    let checked = eventually(DEADLINE, "both answers", || {
        Some(run(&project, "check").1)
            .filter(|text| ["without", "celery"].iter().all(|name| text.contains(&warning(name))))
    });
    assert!(checked.contains("allkeys-lru") && checked.contains("appendonly is off"), "{checked}");
    for text in [checked, own.log()] {
        assert!(text.contains("unless they have one unique_group: proj.mixed, proj.once"), "{text}");
        assert!(text.contains("concurency_limit has no effect; did you mean concurrency_limit?"), "{text}");
        assert!(!text.contains(&warning("own")) && !text.contains("apart@h consumes"), "{text}");
    }
}

#[test]
fn an_invalid_annotation_ends_the_worker_and_names_the_task() {
    let annotations = r#"{"task_annotations": {"proj.plain": {"unique": true, "unique_key": "{lable}"}}}"#;
    let (code, log) = run(&on_rabbitmq().with("SETTINGS", annotations), "worker");
    let error =
        r#"task proj.plain: unique_key "{lable}": the task has no parameter lable; it has (label, waits)"#;
    assert!(code == Some(1) && log.contains(error), "{log}");
}
