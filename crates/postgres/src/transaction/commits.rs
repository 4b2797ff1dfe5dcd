//! Wakes workers once a caller's transaction has committed.
//!
//! A notification within the transaction would keep commits from sharing a flush, and drivers have no hook after theirs. So
//! the server is asked. Workers poll in any case, so whatever fails or does not fit here is forgotten.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::Error;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use tokio_postgres::types::Type;

use crate::life::Life;
use crate::link::column;
use crate::server::Server;

const SHORTEST_PAUSE: Duration = Duration::from_millis(5);
const LONGEST_PAUSE: Duration = Duration::from_millis(250);
/// For how long after its last send a transaction is watched.
const PATIENCE: Duration = Duration::from_secs(30);
const SWEEP_PAUSE: Duration = Duration::from_secs(1);
const MAX_TRANSACTIONS: usize = 4096;
/// As in the function `wakeup_names`, the empty name stands for more queues than these.
const MAX_QUEUES: usize = 8;

const ENDED: &str = "SELECT id, status IS NOT DISTINCT FROM 'committed' \
                     FROM unnest($1) AS id, pg_xact_status(id::xid8) AS status WHERE status IS DISTINCT FROM 'in progress'";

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
    /// It watches until it is dropped. Call it on the transport's runtime.
    pub fn start(server: Arc<Server>, life: Arc<Life>) -> Self {
        let (sender, receiver) = mpsc::channel(MAX_TRANSACTIONS);
        tokio::spawn(
            Watcher { server, life, open: HashMap::new(), next_sweep: Instant::now() }.run(receiver),
        );
        Commits(sender)
    }

    pub fn watch(&self, transaction_id: String, names: Vec<String>) {
        let mut queues = Queues::default();
        queues.add(names);
        let _ = self.0.try_send((transaction_id, queues)); // workers poll
    }
}

struct Watcher {
    server: Arc<Server>,
    life: Arc<Life>,
    /// The queues of each transaction, and the time of its last send.
    open: HashMap<String, (Queues, Instant)>,
    next_sweep: Instant,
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
                    self.open.retain(|_, (_, sent_at)| sent_at.elapsed() < PATIENCE);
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

    async fn wake_for_committed(&mut self) -> Result<(), Error> {
        let (link, ids) = (self.life.link()?, self.open.keys().cloned().collect::<Vec<_>>());
        let mut woken = Queues::default();
        for row in link.rows(ENDED, &[(&ids, Type::TEXT_ARRAY)]).await? {
            if let Some((queues, _)) = self.open.remove(column::<&str>(&row, 0)?)
                && column::<bool>(&row, 1)?
            {
                woken.add(queues.0);
            }
        }
        let names = Vec::from_iter(woken.0);
        if names.is_empty() {
            return Ok(());
        }
        for name in &names {
            let _ = self.server.sent.send(name.clone()); // nobody consumes here
        }
        link.rows("CALL @schema@.commit_and_wake($1)", &[(&names, Type::TEXT_ARRAY)]).await?;
        // Each notification leaves a row, which senders have to clean up while no worker runs.
        if self.next_sweep <= Instant::now() {
            self.next_sweep = Instant::now() + SWEEP_PAUSE;
            link.rows("CALL @schema@.sweep_if_due()", &[]).await?;
        }
        Ok(())
    }
}
