//! Everything that Celery's prefork worker does for a task (`apps/features`).

use celeriac_testkit::Process;
use serde_json::{Value, json};

use super::{Kind, Site, assert_same, end};

/// The results of all checks, the events and the log lines of a worker.
fn run(kind: Kind) -> Value {
    let site = Site::new("", "features");
    // A worker with two queues returns what exceeds its prefetch count for a second, and receives it again.
    let words = ["-E", "-c", "4", "--prefetch-multiplier", "100", "-n", "w1@test", "-Q", "celery,ranked"];
    let first = site.worker(kind, &words);
    let limits = ["--max-tasks-per-child", "2", "--soft-time-limit", "1", "--time-limit", "2.5"];
    // No heartbeat can be late, however busy the machine is: only the first worker watches, and the second has an hour.
    let gossip = ["--without-gossip", "--heartbeat-interval", "3600"];
    let words = [&["-E", "-c", "1", "-n", "w2@test", "-Q", "limited"][..], &limits, &gossip].concat();
    let second = site.worker(kind, &words);
    let mut told = site.python(&["-m", "features.client"]);
    end(&first);
    end(&second);
    told["logs"] = json!([log(&site, &first), log(&site, &second)]);
    told
}

fn log(site: &Site, worker: &Process) -> Value {
    let file = site.files.write(&format!("{}.log", worker.id()), worker.stderr());
    site.python(&["-m", "features.normal", &file.to_string_lossy()])
}

#[test]
fn outcomes_events_and_lines_are_celery_s() {
    let (celery, ours) = (run(Kind::Celery), run(Kind::Celeriac));
    assert!(celery["checks"].as_object().is_some_and(|checks| checks.len() > 25), "{celery}");
    assert_same(&celery, &ours);
}
