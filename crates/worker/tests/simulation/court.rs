//! The real judge, with a log that takes no time.

use std::collections::BTreeMap;

use tokio::time::Instant;

use super::entry::{Answer, Heartbeat, Late, Record, State, Task};
use super::judge::{Decision, Judge};

#[derive(Default)]
pub(crate) struct Court {
    judge: Judge,
    serial: u64,
    /// The serial numbers of the open records, by worker and call.
    open: BTreeMap<(usize, usize), u64>,
    pub dead: Vec<usize>,
}

impl Court {
    /// Says which late tasks a worker runs.
    pub fn report(&mut self, worker: usize, calls: &[usize], now: Instant) {
        self.open.retain(|(other, call), _| *other != worker || calls.contains(call));
        for call in calls {
            if !self.open.contains_key(&(worker, *call)) {
                self.record(worker, *call, 0, None, now);
            }
        }
        self.serial += 1;
        let mut open: Vec<_> =
            self.open.range((worker, 0)..(worker + 1, 0)).map(|(_, serial)| *serial).collect();
        open.sort_unstable();
        let (worker, number) = (worker.to_string(), self.serial);
        self.judge.heartbeat(
            0,
            Heartbeat { worker, number, newest: number, open, ..Heartbeat::default() },
            now,
        );
    }

    pub fn ask(&mut self, worker: usize, call: usize, deaths: u32, now: Instant) -> Option<Answer> {
        self.record(worker, call, deaths.max(1), Some(String::new()), now);
        self.judge.prepare_tick(now, |record| Some(self.dead.contains(&record.worker.parse().ok()?)));
        match self.judge.ticked(now).pop()? {
            Decision::Answer { answer, .. } => Some(answer),
            Decision::Fail { .. } => None,
        }
    }

    fn record(&mut self, worker: usize, call: usize, deaths: u32, reply_to: Option<String>, now: Instant) {
        self.serial += 1;
        self.open.insert((worker, call), self.serial);
        let record = Record {
            worker: worker.to_string(),
            serial: self.serial,
            hostname: String::new(),
            place: None,
            lost_after: None,
            dead_after: None,
            written: 0,
            state: State::Open,
            task: Task::Late(Late {
                call: call.to_string(),
                message: None,
                deaths,
                is_last: false,
                has_advanced: false,
                reply_to,
            }),
        };
        self.judge.record(0, record, now);
    }
}
