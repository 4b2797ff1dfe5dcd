//! The same events for Flower and for `celeriac monitor`. `benches/monitor/measure.py` measures them.

use std::time::Duration;

use anyhow::Result;
use celeriac_testkit::{Process, workspace_root};
use serde_json::Value;

use super::options::Options;
use super::programs::{COMMAND, chosen};
use super::table::{median, print};
use crate::broker::Broker;
use crate::launcher::{Launcher, finish};
use crate::setup::setup;

const HEAD: [&str; 7] = [
    "median",
    "tasks kept",
    "events/s, 1 a message",
    "ratio",
    "events/s, 30 a message",
    "ratio",
    "peak memory, MB",
];

/// Prints the rates and the memory of both, the time of each of celeriac's pages, and what its questions cost.
///
/// # Errors
/// When a program does not build or does not run.
pub fn monitor(options: &Options) -> Result<()> {
    options.select(vec!["monitor"], |name| name)?;
    let (celeriac, python) = (chosen(options, COMMAND)?, setup()?);
    let (broker, source) = (Broker::start("rabbitmq"), workspace_root().join("benches/monitor"));
    let launcher =
        Launcher::new(python).env("PYTHONPATH", &source).env("CELERY_BROKER_URL", broker.url(broker.port()));
    let numbers = [options.get::<String>("--count")?, options.get("--rounds")?];
    let process =
        Process::start(launcher.python("").arg(source.join("measure.py")).arg(celeriac).args(numbers));
    let [flower, ours]: [Value; 2] = serde_json::from_str(&finish(&process, Duration::from_secs(3600))?)?;
    let rate = |figures: &Value, batch: usize| {
        median(figures["rates"][batch].as_array().into_iter().flatten().filter_map(Value::as_f64).collect())
    };
    let whole = |figure: &Value| format!("{:.0}", figure.as_f64().unwrap_or_default());
    let row = |(name, figures): (&str, &Value)| {
        let rates = [0, 1].map(|batch| {
            [
                format!("{:.0}", rate(figures, batch)),
                format!("{:.1}", rate(figures, batch) / rate(&flower, batch)),
            ]
        });
        [
            [name.to_owned(), whole(&figures["tasks"])].as_slice(),
            rates.as_flattened(),
            &[whole(&figures["megabytes"])],
        ]
        .concat()
    };
    print(&HEAD, &[("Flower", &flower), ("celeriac", &ours)].map(row));
    let pages = ours["pages"]
        .as_object()
        .into_iter()
        .flatten()
        .map(|(path, time)| vec![format!("/{path}"), whole(time)]);
    print(&["page", "slowest of 5, ms"], &pages.collect::<Vec<_>>());
    let share = format!("{:.3}", ours["questions"].as_f64().unwrap_or_default());
    print(
        &["with all pages open", "share of idle traffic"],
        &[vec!["questions and replies".to_owned(), share]],
    );
    Ok(())
}
