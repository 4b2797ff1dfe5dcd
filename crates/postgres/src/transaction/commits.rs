//! Wakes workers once a caller's transaction has committed.
//!
//! A `NOTIFY` within the transaction would keep commits from sharing a flush, and drivers have no hook that runs after
//! a commit. So a background task asks the server which transactions have committed, pausing for half the time since
//! the last send. Workers poll in any case, so after an error or beyond the limits below, wakeups are simply dropped.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::Error;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use tokio_postgres::types::Type;

use crate::link::{Parameter, column};
use crate::server::Server;

const SHORTEST_PAUSE: Duration = Duration::from_millis(5);
const LONGEST_PAUSE: Duration = Duration::from_millis(250);
/// For how long after its last send a transaction is watched.
const MAX_WATCH: Duration = Duration::from_secs(30);
const MAX_TRANSACTIONS: usize = 4096;
/// Beyond this many queues, one empty name replaces them and wakes all queues, as in the SQL function `wakeup_names`.
const MAX_QUEUES: usize = 8;

#[derive(Default)]
struct Queues(BTreeSet<String>);

impl Queues {
    fn add(&mut self, names: impl IntoIterator<Item = String>) {
        self.0.extend(names);
        if self.0.len() > MAX_QUEUES {
            self.0 = BTreeSet::from([String::new()]);
        }
    }
}

/// The id of a transaction, and the queues that it has sent to.
type Sent = (String, Queues);

pub(super) struct Commits(mpsc::Sender<Sent>);

impl Commits {
    /// It watches until it is dropped.
    pub(super) fn start(server: Arc<Server>, runtime: &Handle) -> Self {
        let (sender, receiver) = mpsc::channel(MAX_TRANSACTIONS);
        runtime.spawn(Watcher { server, open: HashMap::new() }.run(receiver));
        Commits(sender)
    }

    pub(super) fn watch(&self, transaction_id: String, names: Vec<String>) {
        let mut queues = Queues::default();
        queues.add(names);
        let _ = self.0.try_send((transaction_id, queues)); // if the channel is full, workers find the tasks by polling
    }
}

struct Watcher {
    server: Arc<Server>,
    /// The queues of each transaction, and the time of its last send.
    open: HashMap<String, (Queues, Instant)>,
}

impl Watcher {
    async fn run(mut self, mut sends: mpsc::Receiver<Sent>) {
        let mut due: Option<Instant> = None;
        loop {
            tokio::select! {
                sent = sends.recv() => {
                    let Some(sent) = sent else { return };
                    self.add(sent);
                    due = due.into_iter().chain([Instant::now() + SHORTEST_PAUSE]).min();
                }
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                    if let Err(error) = self.wake_for_committed().await {
                        tracing::debug!("cannot wake workers after a commit: {error}");
                        self.open.clear();
                    }
                    self.open.retain(|_, (_, sent_at)| sent_at.elapsed() < MAX_WATCH);
                    let newest = self.open.values().map(|(_, sent_at)| sent_at.elapsed()).min();
                    due = newest.map(|age| Instant::now() + (age / 2).clamp(SHORTEST_PAUSE, LONGEST_PAUSE));
                }
            }
        }
    }

    fn add(&mut self, (id, more): Sent) {
        let mut queues = self.open.remove(&id).map(|(queues, _)| queues).unwrap_or_default();
        queues.add(more.0);
        if self.open.len() < MAX_TRANSACTIONS {
            self.open.insert(id, (queues, Instant::now()));
        }
    }

    /// Has the server notify workers for the committed transactions. It answers with the transactions that are still
    /// open, and with the queues that it has woken, for which this process then wakes its own consumers.
    async fn wake_for_committed(&mut self) -> Result<(), Error> {
        let pairs =
            self.open.iter().flat_map(|(id, (queues, _))| queues.0.iter().map(move |queue| (id, queue)));
        let (ids, queues): (Vec<_>, Vec<_>) = pairs.unzip();
        let parameters: [Parameter<'_>; 2] = [(&ids, Type::TEXT_ARRAY), (&queues, Type::TEXT_ARRAY)];
        let answer = self.server.requests().await?.row("CALL @schema@.announce($1, $2)", &parameters).await?;
        let open = HashSet::<String>::from_iter(column::<Vec<_>>(&answer, 0)?);
        self.open.retain(|id, _| open.contains(id));
        for name in column::<Vec<String>>(&answer, 1)? {
            let _ = self.server.sent.send(name); // it fails if this process has no consumer
        }
        Ok(())
    }
}
