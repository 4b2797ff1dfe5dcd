//! The ends of tasks that wait for a poll, in the format of `sql/broker/ends.sql`.

use std::collections::VecDeque;

use celeriac_broker::Error;
use celeriac_broker::commit::{Batch, Verdict};
use serde::Serialize;
use tokio::sync::oneshot;

/// A poll takes no further end once it has so many, or so many bytes.
const MAX_ENDS: usize = 512;
const MAX_BYTES: usize = 4 << 20;

/// The facts of an end besides its batch. The server only asks whether a flag is there.
#[derive(Serialize)]
pub(super) struct Head {
    pub id: String,
    pub queue: String,
    pub age: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entry: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub permit: Option<String>,
    pub receipt: i64,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_held: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub acknowledges: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_in_doubt: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_failed: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_be_spoiled: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub after_failover: bool,
}

/// Gets the verdict of an end. It closes without one if the connection is lost.
pub(super) type Reply = oneshot::Receiver<Result<Verdict, Error>>;

struct Waiting {
    /// Its head as JSON.
    head: String,
    batch: Batch,
    /// The server has refused a poll that had it, so the next one shows whether it is the cause.
    goes_alone: bool,
    reply: oneshot::Sender<Result<Verdict, Error>>,
}

#[derive(Default)]
pub(super) struct Ends(VecDeque<Waiting>);

/// What one poll commits.
#[derive(Default)]
pub(super) struct Load {
    ends: Vec<Waiting>,
    /// The starts and stops of runs.
    pub runs: Batch,
}

impl Ends {
    pub(super) fn add(&mut self, head: &Head, batch: Batch) -> Result<Reply, Error> {
        let (head, (reply, answer)) =
            (serde_json::to_string(head).map_err(Error::unfit)?, oneshot::channel());
        self.0.push_back(Waiting { head, batch, goes_alone: false, reply });
        Ok(answer)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes the next ends. `runs` gives the writes that ride along.
    pub(super) fn take(&mut self, runs: impl FnOnce() -> Batch) -> Load {
        if let Some(alone) = self.0.pop_front_if(|end| end.goes_alone) {
            return Load { ends: vec![alone], runs: Batch::default() };
        }
        let (mut ends, mut bytes) = (Vec::new(), 0);
        while ends.len() < MAX_ENDS
            && bytes < MAX_BYTES
            && let Some(end) = self.0.pop_front()
        {
            bytes += end.batch.size();
            ends.push(end);
        }
        Load { ends, runs: runs() }
    }

    /// The server has refused a poll for its content, and has committed nothing. Its ends are then tried one by one.
    /// The writes of runs stay in the load, unless they were all of it.
    pub(super) fn isolate(&mut self, load: &mut Load, error: Error) {
        let mut ends = std::mem::take(&mut load.ends);
        if ends.is_empty() {
            load.runs = Batch::default();
            return tracing::warn!("Cannot record which tasks run: {error}");
        }
        if let ([_], true) = (&ends[..], load.runs.is_empty())
            && let Some(end) = ends.pop()
        {
            let _ = end.reply.send(Err(error)); // a shutdown has given the end up
        }
        ends.into_iter().rev().for_each(|end| self.0.push_front(Waiting { goes_alone: true, ..end }));
    }
}

impl Load {
    pub(super) fn is_empty(&self) -> bool {
        self.ends.is_empty() && self.runs.is_empty()
    }

    /// The parameters `_ends` and `_bytes`.
    pub(super) fn encode(&self) -> Option<(String, Vec<u8>)> {
        let ends = self.ends.iter().map(|end| (&*end.head, &end.batch));
        let all = Vec::from_iter(ends.chain((!self.runs.is_empty()).then_some(("{}", &self.runs))));
        let objects = all.iter().map(|(head, batch)| {
            let head = head.strip_prefix('{').unwrap_or(head);
            let comma = if head == "}" { "" } else { "," };
            format!(r#"{{"writes":{},"bytes":{}{comma}{head}"#, batch.facts(), batch.bytes().len())
        });
        let bytes = Vec::from_iter(all.iter().map(|(_, batch)| batch.bytes())).concat();
        (!all.is_empty()).then(|| (format!("[{}]", Vec::from_iter(objects).join(",")), bytes))
    }

    /// Passes on the server's answer, which has an obstacle for each end that it has not committed.
    pub(super) fn conclude(self, obstacles: Vec<Option<String>>) {
        for (end, obstacle) in self.ends.into_iter().zip(obstacles) {
            let verdict = match obstacle.as_deref().map(|text| text.split_once(' ').unwrap_or((text, ""))) {
                None => Verdict::Committed,
                Some(("repeated", _)) => Verdict::Repeated,
                Some(("completes", chord)) => Verdict::Completes(chord.to_owned()),
                Some(_) => Verdict::Unowned,
            };
            let _ = end.reply.send(Ok(verdict)); // a shutdown has given the end up
        }
    }
}
