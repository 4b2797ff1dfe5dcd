//! Libraries that patch Celery report the same under both workers. They report to a local receiver, and all
//! their other connections are switched off.

use celeriac_testkit::{Process, Signal, Tls, cargo_bin, eventually};
use serde_json::Value;

use crate::project::{DEADLINE, Program, Project};

const APP: &str = include_str!("apps/instrumented/proj.py");
const CLIENT: &str = include_str!("apps/instrumented/client.py");
const RECEIVER: &str = include_str!("apps/instrumented/receiver.py");

/// The words before the worker's command, as `env` takes them.
const OPENTELEMETRY: &str = "OTEL_EXPORTER_OTLP_ENDPOINT=http://127.0.0.1:{port} OTEL_METRICS_EXPORTER=none \
    OTEL_LOGS_EXPORTER=none OTEL_EXPORTER_OTLP_PROTOCOL=http/protobuf opentelemetry-instrument";
pub const DDTRACE: &str = "DD_TRACE_AGENT_URL=http://127.0.0.1:{port} DD_DOGSTATSD_URL=udp://127.0.0.1:{statsd} \
    DD_INSTRUMENTATION_TELEMETRY_ENABLED=0 DD_REMOTE_CONFIGURATION_ENABLED=0 DD_CRASHTRACKING_ENABLED=0 \
    DD_AGENTLESS_ENABLED=0 DD_FEATURE_FLAGS_ENABLED=0 DD_SYMBOL_DATABASE_UPLOAD_ENABLED=0 DD_APPSEC_ENABLED=0 \
    DD_RUNTIME_METRICS_ENABLED=0 DD_CODE_ORIGIN_FOR_SPANS_ENABLED=0 DD_TRACE_STATS_COMPUTATION_ENABLED=0 \
    DD_TRACE_API_VERSION=v0.4 DD_TRACE_AGENT_TIMEOUT_SECONDS=60 DD_CELERY_DISTRIBUTED_TRACING=1 ddtrace-run";
const SENTRY: &str = "LIBRARY=sentry";
const NEW_RELIC: &str = "LIBRARY=newrelic";

/// When a library sends its records.
#[derive(Clone, Copy)]
enum Sends {
    /// This many while the worker runs.
    Meanwhile(usize),
    /// At the latest when the worker stops.
    AtExit,
}

#[test]
fn opentelemetry_sends_the_last_spans_of_threads_at_exit() {
    let launcher = format!("OTEL_BSP_SCHEDULE_DELAY=600000 {OPENTELEMETRY}");
    compare(&launcher, "threads", Sends::AtExit, "run/proj.fails < apply_async/proj.fails");
}

#[test]
fn ddtrace_has_the_same_traces() {
    compare(DDTRACE, "prefork", Sends::Meanwhile(7), "celery.run proj.fails < celery.apply proj.fails");
}

#[test]
fn sentry_has_the_same_errors_and_traces() {
    for pool in ["prefork", "solo"] {
        compare(SENTRY, pool, Sends::Meanwhile(18), "ValueError < proj.fails");
    }
}

#[test]
fn new_relic_has_the_same_transactions() {
    compare(NEW_RELIC, "prefork", Sends::AtExit, "OtherTransaction/Celery/proj.fails");
}

#[test]
fn django_structlog_has_the_same_records() {
    compare("LIBRARY=structlog", "prefork", Sends::Meanwhile(13), r#""request_id":"the request""#);
}

/// Both workers have the same records, and one of them contains `expected`.
fn compare(launcher: &str, pool: &str, sends: Sends, expected: &str) {
    let [celerys, ours] =
        [Program::Celery, Program::Celeriac].map(|program| observe(program, launcher, pool, sends));
    assert!(celerys.contains(expected), "{celerys}");
    assert!(ours == celerys, "{pool}\nceleriac:\n{ours}\nCelery:\n{celerys}");
}

/// Runs the tasks, stops the worker, and returns what the receiver has got.
fn observe(program: Program, launcher: &str, pool: &str, sends: Sends) -> String {
    let project = Project::on_rabbitmq(APP).with("CELERIAC_WAIT_FOR_UNKNOWN", "0");
    let (mut receiver, mut worker) = (project.any_command("python"), project.any_command("env"));
    receiver.args(["-c", RECEIVER]);
    let tls = (launcher == NEW_RELIC).then(Tls::generate);
    if let Some(tls) = &tls {
        receiver.args([tls.certificate(), tls.key()]);
        worker.env("NEW_RELIC_CA_BUNDLE_PATH", tls.authority());
    }
    let receiver = Process::start(&receiver);
    let ports = receiver.wait_for_line("ports ", DEADLINE);
    let (port, statsd) = ports.trim_start_matches("ports ").split_once(' ').unwrap();

    // ddtrace writes two fields of the request to one tag, in the order of a set.
    worker.env("RECEIVER_PORT", port).env("PYTHONHASHSEED", "0");
    worker.args(launcher.replace("{port}", port).replace("{statsd}", statsd).split(' '));
    worker.arg(if program == Program::Celery { "celery".into() } else { cargo_bin("celeriac") });
    worker.args(["-A", "proj", "worker", "-l", "info", "-c", "1", "--without-mingle", "-P", pool]);
    let worker = Process::start(&worker);
    worker.wait_for_line(" ready.", DEADLINE);
    project.python(CLIENT);
    if let Sends::Meanwhile(count) = sends {
        let what = format!("{count} records of {program:?}");
        eventually(DEADLINE, &what, || (receiver.stdout().lines().count() > count).then_some(()));
    }
    worker.signal(Signal::TERM);
    assert!(worker.wait(DEADLINE).success(), "{}", worker.log());
    summary(&receiver.stdout())
}

/// Sorted lines `NAME < PARENT ATTRIBUTES`. The parent's name replaces its id, which is random.
fn summary(output: &str) -> String {
    let records: Vec<Value> = output.lines().skip(1).map(|line| line.parse().unwrap()).collect();
    let describe = |record: &Value| {
        let parent =
            records.iter().find(|other| !other["span"].is_null() && other["span"] == record["parent"]);
        let parent = parent.and_then(|parent| parent["name"].as_str()).unwrap_or("-");
        format!("{} < {parent} {}", record["name"].as_str().unwrap(), record["is"])
    };
    let mut lines: Vec<_> = records.iter().map(describe).collect();
    lines.sort();
    lines.join("\n")
}

mod ci {
    use super::*;

    #[test]
    fn opentelemetry_has_the_same_traces() {
        let launcher = format!("OTEL_BSP_SCHEDULE_DELAY=50 {OPENTELEMETRY}");
        compare(&launcher, "prefork", Sends::Meanwhile(7), "run/proj.fails < apply_async/proj.fails");
    }
}
