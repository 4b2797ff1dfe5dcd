//! Before a dead worker's task fails, looks for another call with its id. That call's sender would take the failure for
//! its own.
//!
//! Remote control finds the calls that workers hold, Celery's too. Nobody can look into a queue, so some ids count as
//! unused only while their queue is empty: an id that the app has chosen, that of a task which may have sent its retry
//! unnoticed, and that of a *young* task, which had only just started and may have replaced itself or lost its
//! acknowledgement.
//!
//! A broker that holds countdowns is asked for them before and after the workers, because a task moves between the two.
//!
//! Every worker answers every question, so all tasks that are lost at the same time share one *search*. An [`Early`] is
//! the recovery log's record of an early task; `hides_retries` says that it may have sent a retry unnoticed.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::Error;
use celeriac_protocol::control::Request;
use celeriac_protocol::{Map, Value};
use futures_util::future::try_join_all;
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout};
use uuid::{Uuid, Version};

use crate::broker::connection::Mailbox;
use crate::broker::topology::decode;
use crate::cluster::Question;
use crate::shared::Consumer;
use crate::shared::recovery_log::RecoveryLog;
use crate::shared::recovery_log::entry::Early;

/// The silence that ends the workers' answers, and how long the whole search may take.
const REPLIES: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(30);
/// For how long further verdicts can rest on the answers.
const VALIDITY: Duration = Duration::from_secs(5);
/// The same for an id that the app has chosen, and may use again at any time.
const VALIDITY_IF_CHOSEN: Duration = Duration::from_millis(500);
/// The most tasks of one search.
const MAX_TASKS: usize = 10_000;
/// The most concurrent requests to the broker about countdowns. The worker's own requests wait behind them.
const AT_ONCE: usize = 64;

pub(super) enum OtherRun {
    None,
    /// A worker holds one, or the broker holds its countdown.
    Held,
    /// One may wait in the queue.
    MayWait,
    /// The workers cannot be asked.
    Unknown,
}

/// The last search, and for each of its ids how many verdicts may still use it. A verdict that is tried again needs a new one.
#[derive(Default)]
pub(super) struct Searches(Option<(Arc<Search>, HashMap<String, usize>)>);

impl Searches {
    /// The search for a task. If that has to be a new one, it also covers the `lost` tasks, which include this one.
    pub(super) fn of<'a>(
        &mut self,
        consumer: &Consumer,
        log: &RecoveryLog,
        task: &Early,
        lost: impl Iterator<Item = &'a Early>,
    ) -> Arc<Search> {
        let id_of = |task: &Early| Some(task.read(&consumer.settings.accept).ok()?.0.headers.id);
        let mut search =
            // An app may ask for verdicts although the queue may hold another call. Queues then count only for young
            // tasks.
            Search { checks_queues: !log.settings.policy.fails_unknown_outcomes, ..Search::default() };
        let Some(id) = id_of(task) else { return Arc::new(search) };
        if let Some((search, unused)) = self.0.as_mut().filter(|(search, _)| search.is_valid(&id))
            && let Some(count @ 1..) = unused.get_mut(&id)
        {
            *count -= 1;
            return search.clone();
        }
        let mut unused = HashMap::<String, usize>::new();
        for (id, task) in lost.take(MAX_TASKS).filter_map(|task| Some((id_of(task)?, task))) {
            *unused.entry(id.clone()).or_default() += 1;
            search.add(id, task);
        }
        unused.entry(id.clone()).and_modify(|count| *count -= 1);
        search.add(id, task);
        self.0.insert((Arc::new(search), unused)).0.clone()
    }
}

/// One question about many tasks. It is sent when the first verdict needs its answers.
#[derive(Default)]
pub(super) struct Search {
    ids: HashSet<String>,
    /// The queues in which other calls with these ids may wait.
    queues: HashSet<String>,
    /// Whether a queue with messages postpones a verdict.
    checks_queues: bool,
    findings: OnceCell<(Result<Findings, Error>, Instant)>,
}

struct Findings {
    /// The ids that workers hold; `None` if they cannot be asked.
    held: Option<HashSet<String>>,
    /// The ids that had countdowns in the broker before the question.
    scheduled: HashSet<String>,
    /// The queues that had messages before the question.
    busy: HashSet<String>,
}

impl Search {
    fn add(&mut self, id: String, task: &Early) {
        self.queues.extend(may_be_queued(&id, task).then(|| task.queue.clone()));
        self.checks_queues |= task.is_young;
        self.ids.insert(id);
    }

    fn is_valid(&self, id: &str) -> bool {
        let validity = if is_chosen(id) { VALIDITY_IF_CHOSEN } else { VALIDITY };
        self.findings.get().is_none_or(|(_, at)| at.elapsed() < validity)
    }

    /// After an error, a later search may succeed.
    pub(super) async fn find(&self, consumer: &Consumer, id: &str, task: &Early) -> Result<OtherRun, Error> {
        let queue = &task.queue;
        let searching = || async { (in_time(self.run(consumer)).await, Instant::now()) };
        let Findings { held, scheduled, busy } =
            self.findings.get_or_init(searching).await.0.as_ref().map_err(Error::clone)?;
        if scheduled.contains(id) || in_time(has_countdown(consumer, id)).await? {
            return Ok(OtherRun::Held);
        }
        // A message may leave the queue for a worker that has answered already, or arrive meanwhile.
        let may_wait = may_be_queued(id, task)
            && self.checks_queues
            && (busy.contains(queue) || in_time(may_have_messages(consumer, queue)).await?);
        Ok(match held {
            _ if consumer.requests.find(id).is_some() => OtherRun::Held,
            Some(held) if held.contains(id) => OtherRun::Held,
            None if is_chosen(id) => OtherRun::Unknown,
            _ if may_wait => OtherRun::MayWait,
            _ => OtherRun::None,
        })
    }

    async fn run(&self, consumer: &Consumer) -> Result<Findings, Error> {
        let (mut scheduled, mut busy) = (HashSet::new(), HashSet::new());
        for ids in Vec::from_iter(&self.ids).chunks(AT_ONCE) {
            let found =
                try_join_all(Vec::from_iter(ids.iter().map(|id| has_countdown(consumer, id)))).await?;
            scheduled.extend(ids.iter().zip(found).filter(|(_, waits)| *waits).map(|(id, _)| (*id).clone()));
        }
        for queue in self.queues.iter().filter(|_| self.checks_queues) {
            busy.extend(may_have_messages(consumer, queue).await?.then(|| queue.clone()));
        }
        let held = match consumer.settings.enable_remote_control {
            // A queue with messages postpones its verdicts anyway, so countdowns matter only if one is empty.
            true => unless_refused(ask_workers(consumer, &self.ids, busy.len() < self.queues.len()).await)?,
            false => None,
        };
        Ok(Findings { held, scheduled, busy })
    }
}

fn may_be_queued(id: &str, task: &Early) -> bool {
    is_chosen(id) || task.hides_retries || task.is_young
}

/// Whether the app has chosen the id, which is so unless it is a random UUID (version 4 or 7).
fn is_chosen(id: &str) -> bool {
    !matches!(
        Uuid::try_parse(id).ok().and_then(|id| id.get_version()),
        Some(Version::Random | Version::SortRand)
    )
}

async fn in_time<T>(asking: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    timeout(TIMEOUT, asking).await.unwrap_or_else(|_| Err(Error::Lost(format!("no answer in {TIMEOUT:?}"))))
}

async fn has_countdown(consumer: &Consumer, id: &str) -> Result<bool, Error> {
    if !consumer.broker.transport.quirks().holds_countdowns {
        return Ok(false);
    }
    let connection = consumer.connection()?;
    let Some(rows) = connection.rows() else { return Ok(false) };
    rows.has_countdown(id).await
}

async fn may_have_messages(consumer: &Consumer, queue: &str) -> Result<bool, Error> {
    match consumer.connection()?.queue_len(queue).await {
        Err(Error::NotFound(_)) => Ok(false),
        length => Ok(unless_refused(length)? != Some(0)),
    }
}

/// Turns a permanent error into `None`.
fn unless_refused<T>(outcome: Result<T, Error>) -> Result<Option<T>, Error> {
    outcome.map(Some).or_else(|error| if error.is_recoverable() { Err(error) } else { Ok(None) })
}

/// Returns the ids that workers hold. Before Celery 5.7, `query_task` misses countdowns. The answer to `scheduled` has
/// them, but may be long, so it is asked for only `with_countdowns`.
async fn ask_workers(
    consumer: &Consumer,
    ids: &HashSet<String>,
    with_countdowns: bool,
) -> Result<HashSet<String>, Error> {
    let (question, begun) = (Question::new(), Instant::now());
    let mut mailbox = question.listen(consumer).await?;
    // A broker that is slow to open the queue is slow to deliver the answers.
    let silence = REPLIES + begun.elapsed();
    let send = |method: &str, arguments| {
        let request = Request { method: method.to_owned(), arguments, ..Request::default() };
        question.send(consumer, request, REPLIES)
    };
    let asking = async {
        let listed = ids.iter().map(|id| id.as_str().into()).collect();
        send("query_task", Map::from_iter([("ids", Value::List(listed))])).await?;
        if with_countdowns {
            send("scheduled", Map::default()).await?;
        }
        read_held(consumer, &mut mailbox, ids, silence).await
    };
    let held = asking.await;
    mailbox.close().await;
    held
}

/// Reads replies until a silence, or until they have named all ids.
async fn read_held(
    consumer: &Consumer,
    mailbox: &mut Mailbox,
    ids: &HashSet<String>,
    silence: Duration,
) -> Result<HashSet<String>, Error> {
    let mut held = HashSet::new();
    while held.len() < ids.len()
        && let Ok(delivery) = timeout(silence, mailbox.recv()).await
    {
        let delivery = delivery.ok_or_else(|| Error::Lost("the queue for replies is gone".to_owned()))?;
        let body =
            decode(consumer.codec.as_deref(), &delivery.message, &consumer.settings.control.accept).await;
        let _ = mailbox.done_soon(delivery.tag).await; // after an error, the next `recv` fails
        let by_worker = body.as_ref().ok().and_then(|(body, _)| body.as_map());
        let named = by_worker.into_iter().flat_map(Map::iter).flat_map(|(_, reply)| named(reply));
        held.extend(named.filter_map(|id| ids.get(id).cloned()));
    }
    Ok(held)
}

/// The task ids in a worker's reply: a list for `scheduled`, or a map by id for `query_task`.
fn named(reply: &Value) -> Vec<&str> {
    match reply {
        Value::List(countdowns) => countdowns
            .iter()
            .filter_map(|countdown| countdown.as_map()?.get("request")?.as_map()?.get("id")?.as_str())
            .collect(),
        tasks => tasks.as_map().into_iter().flat_map(Map::iter).map(|(id, _)| id).collect(),
    }
}
