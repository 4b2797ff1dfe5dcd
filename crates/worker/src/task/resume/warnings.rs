//! The warnings of a resumable task that may miss work, for the log and the monitor.

use std::collections::HashSet;
use std::sync::Mutex;

use celeriac_broker::lock::lock;

/// The most of one run. A loop could have one for each item.
const MAX_WARNINGS: usize = 10;

pub(crate) struct Warnings {
    report: Box<dyn Fn(&str) + Send + Sync>,
    reported: Mutex<HashSet<String>>,
}

impl Warnings {
    /// `report` gets each distinct text once. The text continues "Task NAME\[ID\] ".
    pub(crate) fn new(report: impl Fn(&str) + Send + Sync + 'static) -> Self {
        Warnings { report: Box::new(report), reported: Mutex::default() }
    }

    pub(super) fn add(&self, text: String) {
        let mut reported = lock(&self.reported);
        if reported.len() < MAX_WARNINGS && !reported.contains(&text) {
            (self.report)(&text);
            reported.insert(text);
        }
    }
}
