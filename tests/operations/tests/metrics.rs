//! Prometheus metrics, as the parser of `prometheus_client` reads them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use celeriac_testkit::workspace_root;
use serde_json::Value;

use crate::health::monitored::{APP, LANGUAGES, Language, Monitored, call, celeriac, worker_command};
use crate::project::Project;

const PARSE: &str = include_str!("scripts/metrics_parse.py");

/// The samples by their name and the values of their labels, with spaces between them.
fn parse(project: &Project, text: &str) -> BTreeMap<String, f64> {
    project.dir.write("scrape", text);
    serde_json::from_str(&project.python(PARSE)).unwrap()
}

fn wait_for_count(worker: &Monitored, task: &str, state: &str, count: u32) -> String {
    worker.wait_for_sample(&format!("celeriac_tasks_total{{task=\"{task}\",state=\"{state}\"}} {count}"))
}

#[test]
fn tasks_are_counted_and_timed_by_name_and_state() {
    for language in LANGUAGES {
        let project = Project::on_redis(APP).with("CELERIAC_WAIT_FOR_UNKNOWN", "0");
        let worker = Monitored::start(&project, language, &[]);
        project.python(
            "
import datetime, time
from proj import app
now = datetime.datetime.now(datetime.timezone.utc)
ago = lambda seconds: {'timestamp_in_ms': int((time.time() - seconds) * 1000)}
app.send_task('tasks.unknown')
app.send_task('tasks.noop', expires=now - datetime.timedelta(hours=1))
app.send_task('tasks.noop', headers=ago(1000), shadow='another name')
app.send_task('tasks.noop', headers=ago(1000), eta=now)
for sent in ('soon', -1, 1e300):
    app.send_task('tasks.noop', headers={'timestamp_in_ms': sent})
app.send_task('tasks.fail', ['no'])
app.send_task('tasks.block', [0.3])
app.send_task('tasks.flaky', [2])
",
        );
        wait_for_count(&worker, "tasks.noop", "succeeded", 5);
        wait_for_count(&worker, "tasks.fail", "failed", 1);
        wait_for_count(&worker, "tasks.block", "succeeded", 1);
        let samples = parse(&project, &wait_for_count(&worker, "tasks.flaky", "succeeded", 1));
        for (name, value) in [
            ("tasks_total tasks.noop received", 6),
            ("tasks_total tasks.noop started", 5),
            ("tasks_total tasks.noop succeeded", 5),
            ("tasks_total tasks.noop expired", 1),
            ("tasks_total tasks.noop failed", 0),
            ("tasks_total tasks.fail failed", 1),
            ("tasks_total tasks.flaky retried", 2),
            ("task_wait_seconds_bucket tasks.noop 900.0", 4),
            ("task_wait_seconds_bucket tasks.noop 3600.0", 5),
            ("task_runtime_seconds_count tasks.noop", 5),
            ("task_runtime_seconds_count tasks.fail", 1),
            ("task_runtime_seconds_count tasks.flaky", 3),
            ("task_runtime_seconds_bucket tasks.block 0.1", 0),
            ("task_runtime_seconds_bucket tasks.block 300.0", 1),
            ("messages_rejected_total unregistered", 1),
        ] {
            assert_eq!(samples.get(&format!("celeriac_{name}")), Some(&value.into()), "{language:?}: {name}");
        }
        assert!(!samples.keys().any(|key| key.contains("unknown") || key.contains("another")));
        if language == Language::Python {
            call(&project, &["tasks.crash"]);
            wait_for_count(&worker, "tasks.crash", "failed", 1);
        }
    }
}

#[test]
fn task_names_are_escaped_and_their_number_is_bounded() {
    let project = Project::on_redis(APP);
    let mut command = worker_command(&project, Language::Python, &[]);
    command.env("GENERATED_TASKS", "210");
    let worker = Monitored::run(command);
    project.python(
        r#"
from proj import app
for result in [app.send_task(f'odd "é\\\n{number}') for number in range(210)]:
    result.get(timeout=100)
"#,
    );
    let samples = parse(&project, &wait_for_count(&worker, "__other__", "succeeded", 10));
    assert_eq!(samples["celeriac_tasks_total odd \"é\\\n7 received"], 1.0);
    assert_eq!(samples.keys().filter(|key| key.starts_with("celeriac_task_wait_seconds_count")).count(), 201);
}

#[test]
fn gauges_show_where_tasks_wait() {
    for language in LANGUAGES {
        let project = Project::on_rabbitmq(APP);
        let worker = Monitored::start(&project, language, &["--prefetch-multiplier", "2"]);
        let long = call(&project, &["tasks.block", "-a", "[600]"]);
        worker.wait_for_sample("celeriac_tasks_running 1");
        for _ in 0..5 {
            call(&project, &["tasks.noop"]);
        }
        worker.wait_for_sample("celeriac_tasks_prefetched 2");
        let samples = parse(&project, &worker.wait_for_sample("celeriac_queue_messages{queue=\"celery\"} 3"));
        let has_child = language == Language::Python;
        assert_eq!(samples["celeriac_pool_processes"], f64::from(has_child));
        assert_eq!(samples["celeriac_pool_resident_memory_bytes"] > 1e6, has_child);
        assert_eq!(samples["celeriac_pool_max_resident_memory_bytes"] > 1e6, has_child);
        assert!(samples["process_resident_memory_bytes"] > 1e6);

        celeriac(&project, &["control", "terminate", "KILL", &long, "-d", "w1@box"]);
        wait_for_count(&worker, "tasks.block", "revoked", 1);
        worker.wait_for_sample(
            "celeriac_cluster_messages_total{direction=\"received\",kind=\"control.terminate\"} 1",
        );
        call(&project, &["tasks.noop", "--countdown", "600"]);
        worker.wait_for_sample("celeriac_tasks_scheduled 1");
    }
}

mod ci {
    use super::*;

    #[test]
    fn the_dashboard_and_the_manual_name_the_metrics_that_exist() {
        fn names(text: &str) -> BTreeSet<&str> {
            let words = text.split(|character: char| !character.is_alphanumeric() && character != '_');
            let of_worker = words.filter(|word| !word.starts_with("celeriac_monitor_"));
            of_worker.filter(|word| word.starts_with("celeriac_") || word.starts_with("process_")).collect()
        }
        let project = Project::on_redis(APP);
        let worker = Monitored::start(&project, Language::Rust, &[]);
        call(&project, &["tasks.noop"]);
        let scrape = wait_for_count(&worker, "tasks.noop", "succeeded", 1);
        let read = |name| fs::read_to_string(workspace_root().join("docs/reference").join(name)).unwrap();
        let (manual, dashboard) = (read("metrics.md"), read("grafana-dashboard.json"));
        for text in [&manual, &dashboard] {
            assert_eq!(&names(text) - &names(&scrape), BTreeSet::new());
        }
        for declaration in scrape.lines().filter(|line| line.starts_with("# TYPE")) {
            assert!(names(declaration).is_subset(&names(&manual)), "{declaration}");
        }
        let dashboard: Value = serde_json::from_str(&dashboard).unwrap();
        for panel in dashboard["panels"].as_array().unwrap() {
            for target in panel["targets"].as_array().unwrap() {
                assert!(!names(target["expr"].as_str().unwrap()).is_empty(), "{target}");
            }
        }
    }
}
