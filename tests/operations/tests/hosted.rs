//! Unchanged Python apps behave the same with Celery's worker and with celeriac's.
//!
//! Both workers run each app with the same command line and the same client, and the results are compared.

mod countdown;
mod features;
mod forks;
mod frameworks;
mod kills;

use std::fmt::Write as _;

use celeriac_testkit::workspace_root;
use serde_json::Value;

use crate::project::{Project, output};

/// The environment variable that marks every process of a worker, even if its parents have ended.
pub const MARK: &str = "CELERIAC_TEST_MARK";

/// An app in a folder of `apps/hosted`, on RabbitMQ.
fn hosted(folder: &str, app: &'static str) -> Project {
    let mut project = Project::on_rabbitmq("");
    project.folder = workspace_root().join("tests/operations/tests/apps/hosted").join(folder);
    project.app = app;
    let files = project.dir.path().display().to_string();
    // This zone's offset from UTC is no whole number of hours.
    project
        .with("TZ", "IST-5:30")
        .with("PYTHONDONTWRITEBYTECODE", "1")
        .with(MARK, &files)
        .with("FILES", files)
}

impl Project {
    /// Runs Python with these arguments, and parses its output.
    fn json(&self, words: &[&str]) -> Value {
        let text = output(self.any_command("python").args(words));
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"))
    }
}

/// Checks that both workers had the same results. Objects are compared by their keys.
pub fn assert_same(celery: &Value, ours: &Value) {
    let mut told = String::new();
    differences(&mut told, "", celery, ours);
    assert!(told.is_empty(), "Celery's worker and ours differ:\n{told}");
}

fn differences(told: &mut String, place: &str, celery: &Value, ours: &Value) {
    match (celery, ours) {
        (Value::Object(theirs), Value::Object(here)) => {
            for key in theirs.keys().chain(here.keys().filter(|key| !theirs.contains_key(*key))) {
                let side = |side: &serde_json::Map<String, Value>| side.get(key).cloned().unwrap_or_default();
                differences(told, &format!("{place}/{key}"), &side(theirs), &side(here));
            }
        }
        (Value::Array(theirs), Value::Array(here)) if theirs.len() == here.len() => {
            for (at, (theirs, here)) in theirs.iter().zip(here).enumerate() {
                differences(told, &format!("{place}/{at}"), theirs, here);
            }
        }
        _ if celery == ours => {}
        _ => writeln!(told, "{place}\n    Celery: {celery}\n    ours:   {ours}").unwrap(),
    }
}
