//! Asks Python to build the messages of due periodic tasks, and to evaluate the schedules that Rust cannot, such as the
//! app's own schedule classes (`python/celeriac/beat/shared.py`).

use std::sync::Arc;

use async_trait::async_trait;
use celeriac_beat::time::Time;
use celeriac_beat::{Answer, Prepared, Run, Sender};
use celeriac_protocol::Value;

use super::captured::Publishing;
use crate::client::AppLink;

/// A Python app, as its scheduler needs it.
pub struct PythonSender {
    link: Arc<AppLink>,
    publishing: Publishing,
}

impl PythonSender {
    pub fn new(link: Arc<AppLink>, publishing: Publishing) -> Self {
        PythonSender { link, publishing }
    }
}

#[async_trait]
impl Sender for PythonSender {
    async fn prepare(&self, runs: Vec<Run>) -> Vec<Prepared> {
        let count = runs.len();
        let runs =
            runs.into_iter().map(|run| Value::List(vec![(run.entry as u64).into(), run.task_id.into()]));
        let outcomes = match self.link.ask("prepare", Value::List(runs.collect())).await {
            Ok(outcomes) => outcomes,
            Err(reason) => return (0..count).map(|_| Prepared::Postponed(reason.clone())).collect(),
        };
        let mut prepared = Vec::with_capacity(count);
        // Each outcome is `("ready", messages)`, `("postponed", reason)` or `("failed", reason)`.
        for outcome in outcomes.as_list().unwrap_or_default() {
            prepared.push(match outcome.as_list().unwrap_or_default() {
                [_, Value::List(messages)] => self.publishing.prepare(messages).await,
                [Value::String(kind), Value::String(reason)] if kind == "postponed" => {
                    Prepared::Postponed(reason.clone())
                }
                failed => {
                    Prepared::Failed(failed.last().and_then(Value::as_str).unwrap_or_default().to_owned())
                }
            });
        }
        prepared
    }

    /// Asks whether the schedule entry with this index is due, given its last run. Python answers with how long it is
    /// overdue, if it is due, and how soon to ask again.
    async fn ask(&self, entry: usize, last: Time) -> Result<Answer, String> {
        let said = self.link.ask("is_due", Value::List(vec![(entry as u64).into(), last.into()])).await?;
        let part = |index: usize| said.as_list()?.get(index)?.as_i64();
        Ok(Answer { overdue: part(0), next_in: part(1).unwrap_or(i64::MAX) })
    }
}
