//! One trace leads through clients and workers of both languages, and their spans look alike.

use std::process::Command;

use celeriac_testkit::{Process, Signal, eventually, example_bin};
use serde_json::Value;

use crate::project::{DEADLINE, Project};

const RECEIVER: &str = include_str!("apps/instrumented/receiver.py");

/// The tasks of the example `traced`, in Python.
const APP: &str = include_str!("scripts/rust_traces_app.py");

const CHAIN: &str = "from proj import *; (price.s(2) | invoice.s() | charge.s()).delay()";
const WORKER: [&str; 6] = ["worker", "-l", "info", "-P", "solo", "--without-mingle"];

/// A project whose programs report to a local collector.
struct Traced {
    project: Project,
    collector: Process,
}

impl Traced {
    fn new() -> Self {
        let project = Project::on_rabbitmq(APP);
        let collector = Process::start(project.any_command("python").args(["-c", RECEIVER]));
        Self { project, collector }
    }

    fn rust(&self, args: &[&str]) -> Process {
        self.start(self.project.any_command(example_bin("traced")).args(args))
    }

    fn python(&self, args: &[&str]) -> Process {
        self.start(self.project.any_command("opentelemetry-instrument").args(args))
    }

    fn celery_worker(&self) -> Process {
        self.python(&[&["celery", "-A", "proj"], &WORKER[..]].concat())
    }

    fn start(&self, command: &mut Command) -> Process {
        let ports = self.collector.wait_for_line("ports ", DEADLINE);
        let url = format!("http://127.0.0.1:{}/v1/traces", ports.split(' ').nth(1).unwrap());
        Process::start(command.envs([
            ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", url.as_str()),
            ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf"),
            ("OTEL_METRICS_EXPORTER", "none"),
            ("OTEL_LOGS_EXPORTER", "none"),
        ]))
    }

    /// Stops the worker after its last line. Returns `NAME < PARENT ATTRIBUTES` for each span, sorted.
    fn spans(&self, client: &Process, worker: &Process, last_line: &str, count: usize) -> Vec<String> {
        assert!(client.wait(DEADLINE).success(), "{}", client.log());
        worker.wait_for_line(last_line, DEADLINE);
        worker.signal(Signal::TERM);
        assert!(worker.wait(DEADLINE).success(), "{}", worker.log());
        let spans: Vec<Value> = eventually(DEADLINE, "all spans arrive", || {
            let spans: Vec<_> =
                self.collector.stdout().lines().filter_map(|line| line.parse().ok()).collect();
            (spans.len() >= count).then_some(spans)
        });
        let describe = |span: &Value| {
            assert_eq!(span["is"]["trace"], spans[0]["is"]["trace"]);
            let parent = spans.iter().find(|other| other["span"] == span["parent"]);
            let mut attributes = span["is"].clone();
            for varying in ["trace", "messaging.message.id", "messaging.conversation_id", "celery.hostname"] {
                attributes.get_mut(varying).map(Value::take);
            }
            format!(
                "{} < {} {attributes}",
                span["name"],
                parent.map_or(&Value::Null, |parent| &parent["name"])
            )
        };
        let mut lines: Vec<_> = spans.iter().map(describe).collect();
        lines.sort();
        lines
    }
}

#[test]
fn celery_continues_the_trace_of_a_rust_client() {
    let traced = Traced::new();
    let client = traced.rust(&["call", "shop.price", "--args", "[2]"]);
    let spans = traced.spans(&client, &traced.celery_worker(), " succeeded in ", 3);
    assert!(spans[2].starts_with(r#""run/shop.price" < "apply_async/shop.price""#), "{spans:#?}");
}

mod ci {
    use super::*;

    #[test]
    fn a_rust_worker_has_the_spans_of_celerys() {
        let [ours, celerys] = [true, false].map(|is_rust| {
            let traced = Traced::new();
            let worker = if is_rust { traced.rust(&WORKER) } else { traced.celery_worker() };
            traced
                .spans(&traced.python(&["python", "-c", CHAIN]), &worker, "cannot charge 6 EUR", 10)
                .join("\n")
        });
        assert!(ours.contains(r#""render" < "run/shop.invoice""#), "{ours}");
        assert!(ours == celerys, "Rust:\n{ours}\nCelery:\n{celerys}");
    }
}
