//! Tells any worker the *load* of the others: the clock, task counts and load average from their last heartbeats.
//!
//! Only watchers receive all heartbeats. Another worker asks the leader when its program wants the load, which costs
//! two deliveries. Gossip concludes nothing from this question and its answer.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::Published;
use celeriac_cluster::NodeId;
use celeriac_cluster::membership::message::Key;
use celeriac_cluster::state::Worker as Member;
use celeriac_protocol::{Event, Map, Message as Encoded, Value};
use tokio::sync::OnceCell;
use tokio::time::timeout;

use super::exchange::publish_encoded;
use crate::base::wall::now;
use crate::shared::Consumer;

pub(super) const QUESTION: &str = "ask-load";
pub(super) const ANSWER: &str = "load";
/// How long the leader has for its answer.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The seconds for which the leader gives everybody the same answer.
const SHARED: f64 = 0.5;
/// An answer about more members than this is compressed.
const LARGE: usize = 50;

/// The other known workers with the fields of their last heartbeats. `None` if the leader does not answer.
pub async fn members_with_load(consumer: &Consumer) -> Option<Vec<Member>> {
    // With classic gossip, this worker receives the heartbeats itself.
    if consumer.cluster.standing().is_none() {
        return Some(consumer.cluster.members());
    }
    let answer = timeout(TIMEOUT, ask(consumer)).await.ok()??;
    let rows = answer.as_map()?.get("workers")?.as_map()?;
    let rows: HashMap<&str, &Value> = rows.iter().collect();
    let (mut members, received) = (consumer.cluster.members(), now());
    for member in &mut members {
        if let Some(row) = rows.get(&*member.hostname) {
            read_row(row, member, received);
        }
    }
    Some(members)
}

async fn ask(consumer: &Consumer) -> Option<Value> {
    let node = consumer.cluster.node.to_string();
    let question = Map::from_iter([("type", Value::from(QUESTION)), ("node", node.into())]);
    let answer = consumer.cluster.expect_load();
    let encoded = consumer.cluster.exchange.encode_value(&question.into(), /* is_large */ false).await;
    match publish_encoded(consumer, Key::Lead, QUESTION, encoded, /* mandatory */ true).await {
        Ok(Published::Accepted) => answer.await.ok(),
        _ => None,
    }
}

/// The worker that asks, if a message is the question.
pub(super) fn asker(message: &Value) -> Option<NodeId> {
    let message = message.as_map()?;
    NodeId::parse(message.get("node")?.as_str()?).filter(|_| kind(message) == Some(QUESTION))
}

pub(super) fn is_answer(message: &Value) -> bool {
    message.as_map().and_then(kind) == Some(ANSWER)
}

fn kind(message: &Map) -> Option<&str> {
    message.get("type")?.as_str()
}

/// The last heartbeats of the members, as a watcher has received them.
#[derive(Default)]
pub(super) struct Loads {
    workers: HashMap<Arc<str>, Member>,
    /// The last answer, and when it was made.
    answer: Option<(f64, Arc<Answer>)>,
}

/// An answer. It is encoded once, however many workers get it.
pub(super) struct Answer {
    value: Value,
    is_large: bool,
    encoded: OnceCell<Encoded>,
}

impl Loads {
    pub(super) fn record(&mut self, event: &Event) {
        if !self.workers.contains_key(event.hostname.as_str()) {
            let worker = Member::new(event.hostname.as_str());
            self.workers.insert(worker.hostname.clone(), worker);
            self.answer = None;
        }
        if let Some(worker) = self.workers.get_mut(event.hostname.as_str()) {
            worker.update(event, now(), /* lag */ 0.0);
        }
    }

    pub(super) fn forget(&mut self, hostname: &str) {
        self.workers.remove(hostname);
    }

    pub(super) fn answer(&mut self) -> Arc<Answer> {
        let now = now();
        let recent = self.answer.take().filter(|(made, _)| (0.0..SHARED).contains(&(now - made)));
        let answer = recent.unwrap_or_else(|| {
            let rows: Map =
                self.workers.iter().map(|(name, one)| (name.to_string(), row(one, now))).collect();
            let is_large = rows.len() > LARGE;
            let value = Map::from_iter([("type", Value::from(ANSWER)), ("workers", rows.into())]).into();
            (now, Arc::new(Answer { value, is_large, encoded: OnceCell::new() }))
        });
        self.answer.insert(answer).1.clone()
    }
}

impl Answer {
    pub(super) async fn encoded(&self, consumer: &Consumer) -> Result<Encoded, String> {
        let encode = || consumer.cluster.exchange.encode_value(&self.value, self.is_large);
        self.encoded.get_or_try_init(encode).await.cloned()
    }
}

/// One worker in an answer: `[ages of its heartbeats, clock, active, processed, loadavg]`. Ages replace times, because
/// the clocks of two machines differ.
fn row(worker: &Member, now: f64) -> Value {
    let age = |heard: &f64| Value::Float(((now - heard) * 1e3).round() / 1e3);
    let loadavg = worker.loadavg.map(|load| Value::List(load.map(Value::Float).into()));
    let ages = Value::List(worker.heartbeats.iter().map(age).collect());
    vec![ages, worker.clock.into(), worker.active.into(), worker.processed.into(), loadavg.into()].into()
}

/// Copies a [`row`] into a member. `None` if the row is invalid. A member keeps four heartbeats, so lists are cut.
fn read_row(row: &Value, member: &mut Member, now: f64) -> Option<()> {
    let [ages, clock, active, processed, loadavg, ..] = row.as_list()? else { return None };
    let numbers =
        |list: &Value| list.as_list()?.iter().take(4).map(Value::as_f64).collect::<Option<Vec<_>>>();
    let count = |value: &Value| u64::try_from(value.as_i64()?).ok();
    member.clock = count(clock)?;
    member.active = count(active);
    member.processed = count(processed);
    member.loadavg = numbers(loadavg).and_then(|load| load.try_into().ok());
    member.heartbeats = numbers(ages).filter(|ages| !ages.is_empty())?.iter().map(|age| now - age).collect();
    Some(())
}
